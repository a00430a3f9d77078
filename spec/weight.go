package spec

import (
	"fmt"
	"net/netip"
	"strings"

	"nodenet/spec/word"
)

// Weight is the share of the backends of a service that have a name or an address. It outlasts their workloads.
type Weight struct {
	Service string `json:"service" cbor:"1,keyasint"` // NAME.NAMESPACE
	Backend string `json:"backend" cbor:"2,keyasint"` // a workload's name or address, or an explicit ADDR[:PORT]
	Weight  int    `json:"weight" cbor:"3,keyasint"`
}

// Key returns SERVICE/BACKEND, the key of the record.
func (w *Weight) Key() string { return w.Service + "/" + w.Backend }

// Complete adds the default namespace, and gives an address its canonical form.
func (w *Weight) Complete() {
	name, namespace := SplitName(w.Service)
	w.Service = name + "." + namespace
	if a, err := netip.ParseAddr(w.Backend); err == nil {
		w.Backend = a.String()
	} else if a, err := netip.ParseAddrPort(w.Backend); err == nil {
		w.Backend = a.String()
	}
}

// Validate returns what is wrong with a complete weight, or nil.
func (w *Weight) Validate() error {
	name, namespace, _ := strings.Cut(w.Service, ".")
	if !word.IsLabel(name) || !word.IsLabel(namespace) {
		return fmt.Errorf("service %q: write NAME[.NAMESPACE]", w.Service)
	}
	if _, err := parseBackends([]string{w.Backend}); err != nil && !isWorkloadName(w.Backend) {
		return fmt.Errorf("backend %q: write the name of a workload, or ADDR[:PORT]", w.Backend)
	}
	if w.Weight < 1 || w.Weight > MaxWeight {
		return fmt.Errorf("weight %d: write 1 to %d", w.Weight, MaxWeight)
	}
	return nil
}
