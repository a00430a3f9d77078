package device

import (
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/config"
	"nodenet/internal/controller"
	"nodenet/internal/state"
	"nodenet/spec"
)

// Kind describes devices.
func (ds *Devices) Kind() controller.Kind[spec.Device] {
	return controller.Kind[spec.Device]{Kind: config.Devices, Stored: stored, Put: ds.plan, Done: ds.confirm,
		Complete: withDefaults, Warnings: outdated, Problems: cutOff, OwnStatus: true, Unportable: "devices"}
}

func stored(sn *state.Snapshot) (list []spec.Device) {
	for _, d := range state.All[state.Device](sn) {
		list = append(list, spec.Device{Name: d.Name, PublicKey: base64.StdEncoding.EncodeToString(d.PublicKey),
			Networks: d.Networks, Namespace: d.Namespace, Node: sn.View().NodeName(d.Node), Labels: d.Labels,
			DeviceGrants: d.Grants})
	}
	return list
}

// plan adds devices one by one, since each takes an address. One that has a new key or is cut off starts anew.
func (ds *Devices) plan(draft *state.Draft, list []spec.Device) error {
	var coming []string // the same file may add them
	for _, n := range state.All[state.ClusterNetwork](draft.Snapshot()) {
		coming = append(coming, n.Name)
	}
	err := draft.Do(controller.ForEach(list, func(sn *state.Snapshot, d *spec.Device) ([]state.Op, error) {
		if err := d.Validate(); err != nil {
			return nil, api.Invalid("device %s: %v", d.Name, err)
		}
		old := sn.View().Device(d.Name)
		if old == nil || old.Problem == "" && base64.StdEncoding.EncodeToString(old.PublicKey) == d.PublicKey {
			return nil, nil
		}
		return []state.Op{state.Del(state.Cluster, state.KindDevice, d.Name)}, nil
	}))
	for i := 0; err == nil && i < len(list); i++ {
		d := list[i]
		err = draft.Do(func(sn *state.Snapshot) ([]state.Op, error) {
			_, ops, err := ds.addOps(sn, api.DeviceRequest{Name: d.Name, Namespace: d.Namespace, Node: d.Node,
				PublicKey: d.PublicKey, Networks: d.Networks, Labels: d.Labels, DeviceGrants: d.DeviceGrants}, coming)
			return ops, err
		})
	}
	return err
}

// outdated names the devices that need a new configuration, with the command that prints it and changes nothing.
func outdated(before, after *state.View, written []spec.Device) (warnings []string) {
	for _, x := range written {
		old, d := before.Device(x.Name), after.Device(x.Name)
		if old != nil && old.Addr == d.Addr && old.Node == d.Node && old.Namespace == d.Namespace &&
			slices.Equal(old.Networks, d.Networks) &&
			slices.Equal(withGrants(before, old.Device, nil), withGrants(after, d.Device, nil)) {
			continue
		}
		command := fmt.Sprintf("nodectl device add %s --public-key %s", d.Name, x.PublicKey)
		if len(d.Networks) > 0 {
			command += " --network " + strings.Join(d.Networks, ",")
		}
		command = strings.Join(append([]string{command, "--namespace", d.Namespace}, d.Grants.Flags()...), " ")
		for _, k := range slices.Sorted(maps.Keys(d.Labels)) {
			command += " --label '" + strings.ReplaceAll(k+"="+d.Labels[k], "'", `'\''`) + "'"
		}
		warnings = append(warnings, fmt.Sprintf("device %s needs its configuration: after apply, `%s` prints it", d.Name,
			command))
	}
	return warnings
}

// confirm waits for the nodes that had the changed devices, since those may have lost access.
func (ds *Devices) confirm(ctx context.Context, before *state.View, written []spec.Device,
	names []string) (warnings []string) {
	ctx, cancel := context.WithTimeout(ctx, applyWithin/2)
	defer cancel()
	for _, d := range written {
		names = append(names, d.Name)
	}
	for _, name := range names {
		if old := before.Device(name); old != nil {
			if err := ds.apply(ctx, old.Node, name); err != nil {
				warnings = append(warnings, fmt.Sprintf("device %s may keep its former access until node %s has the "+
					"change: %v", name, before.NodeName(old.Node), err))
			}
		}
	}
	return warnings
}

// withDefaults completes the block of a stored device, so that an unchanged one is not checked again.
func withDefaults(sn *state.Snapshot, d *spec.Device) error {
	v := sn.View()
	if old := v.Device(d.Name); old != nil && (len(d.Networks) == 0 || v.Network(d.Networks[0]) != nil) {
		d.Node = cmp.Or(d.Node, v.NodeName(old.Node))
		d.Namespace = cmp.Or(d.Namespace, namespaceOf(v, d.Networks))
		d.LANs = keepSites(v, old, d.LANs)
		d.Networks = slices.Compact(slices.Sorted(slices.Values(d.Networks)))
	}
	return nil
}

func cutOff(sn *state.Snapshot) (all []api.Problem) {
	for _, d := range sn.View().Devices {
		if cause, fix, _ := strings.Cut(d.Problem, ": "); cause != "" {
			all = append(all, deviceCut.Problem("device "+d.Name, "device "+d.Name+" is cut off: "+cause, fix))
		}
	}
	return all
}
