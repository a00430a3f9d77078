package state

import (
	"crypto/sha256"
	"fmt"
	"iter"
	"slices"
	"strings"

	"nodenet/spec"
)

// Object names what a user changes as a whole, by the first word of its block and its name: "service web.shop". It
// may consist of several Cluster records. The zero value names none.
type Object string

// ServiceObject returns the Object of the service with a key.
func ServiceObject(key string) Object { return Object("service " + dotted(key)) }

// NameObject returns the Object of all static records of a name.
func NameObject(name string) Object { return Object("name " + name) }

func dotted(key string) string {
	namespace, name, _ := strings.Cut(key, "/")
	return name + "." + namespace
}

// Object returns the one to which a record belongs, if any.
func (id ID) Object() Object {
	if id.Class != Cluster {
		return ""
	}
	switch id.Kind {
	case KindService, KindVIP:
		return ServiceObject(id.Key)
	case KindBackend:
		service, _ := SplitBackendKey(id.Key)
		return ServiceObject(service)
	case KindPolicy:
		return Object("policy " + dotted(id.Key))
	case KindName:
		name, _, _ := strings.Cut(id.Key, " ")
		return NameObject(name)
	case KindApplied, kindReplaced:
		return Object(id.Key)
	}
	if first := objectWords[id.Kind]; first != "" {
		return Object(first + " " + id.Key)
	}
	return ""
}

// Declarations returns the live records that declare Objects, invalid ones too.
func (sn *Snapshot) Declarations() iter.Seq[*Record] {
	return func(yield func(*Record) bool) {
		for k := range objectWords {
			for r := range sn.tables.scan(ID{Class: Cluster, Kind: k}) {
				if !r.Deleted && !yield(r) {
					return
				}
			}
		}
	}
}

// Remove returns the ops that delete the records of an Object.
func (sn *Snapshot) Remove(o Object) (ops []Op) {
	for _, r := range sn.tables.object(o) {
		if !r.Deleted {
			ops = append(ops, Del(Cluster, r.ID.Kind, r.ID.Key))
		}
	}
	return ops
}

// kind returns that of the records that declare the object.
func (o Object) kind() Kind {
	first, _, _ := strings.Cut(string(o), " ")
	return objectKinds[first]
}

// id names a record whose key is the object.
func (o Object) id(k Kind) ID { return ID{Class: Cluster, Kind: k, Key: string(o)} }

// isPart reports whether an Object can have any number of such records.
func (id ID) isPart() bool {
	return id.Class == Cluster && (id.Kind == KindBackend || id.Kind == KindName)
}

// object returns the records of an Object with their tombstones, but without its Applied.
func (t tables) object(o Object) (list []*Record) {
	_, key, _ := strings.Cut(string(o), " ")
	id := func(k Kind, key string) ID { return ID{Class: Cluster, Kind: k, Key: key} }
	switch o.kind() {
	case KindName:
		return slices.Collect(t.scan(id(KindName, key+" ")))
	case KindService:
		key = spec.KeyOf(key)
		list = append(slices.Collect(t.scan(id(KindBackend, key+"/"))), t.get(id(KindVIP, key)))
	case KindPolicy:
		key = spec.KeyOf(key)
	}
	return slices.DeleteFunc(append(list, t.get(id(o.kind(), key))), func(r *Record) bool { return r == nil })
}

// ObjectSum returns a hash of the contents of all Objects. Versions and tombstones do not count.
func (sn *Snapshot) ObjectSum() []byte {
	h := sha256.New()
	for _, k := range Kinds() {
		if id := (ID{Class: Cluster, Kind: k}); id.Object() != "" {
			for r := range sn.tables.scan(id) {
				if !r.Deleted {
					fmt.Fprintf(h, "%s\x00%d %s", r.ID.Bytes(), len(r.Value), r.Value)
				}
			}
		}
	}
	return h.Sum(nil)
}
