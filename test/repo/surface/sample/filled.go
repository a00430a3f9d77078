// Package sample has a request and an answer for each route of the control socket, and arguments for
// each command, for the tests that go through all of them.
package sample

import (
	"encoding/json"
	"net/netip"
	"reflect"
	"time"

	"nodenet/spec"
)

// The values of addresses.
const (
	Addr     = "192.0.2.1"
	AddrPort = "192.0.2.1:80"
	Prefix   = "192.0.2.0/24"
)

// PlainNumber fills plain 64-bit integers, so that a test can find a time without a unit.
const PlainNumber = 1234567

// Filled returns a T in which every field has a value.
func Filled[T any]() (v T) {
	fill(reflect.ValueOf(&v).Elem(), 0)
	return v
}

func fill(v reflect.Value, depth int) {
	switch v.Interface().(type) {
	case netip.Addr:
		v.Set(reflect.ValueOf(netip.MustParseAddr(Addr)))
		return
	case netip.AddrPort:
		v.Set(reflect.ValueOf(netip.MustParseAddrPort(AddrPort)))
		return
	case netip.Prefix:
		v.Set(reflect.ValueOf(netip.MustParsePrefix(Prefix)))
		return
	case []spec.InterfaceAddr: // one of each IP version
		v6 := spec.InterfaceAddr{Prefix: netip.MustParsePrefix("2001:db8::2/64"), Gateway: netip.MustParseAddr("2001:db8::1")}
		v.Set(reflect.ValueOf([]spec.InterfaceAddr{Filled[spec.InterfaceAddr](), v6}))
		return
	case json.RawMessage:
		v.Set(reflect.ValueOf(json.RawMessage(`{"key":1}`)))
		return
	case spec.Time:
		v.SetInt(1_700_000_000)
		return
	case spec.Duration:
		v.SetInt(int64(90 * time.Second))
		return
	}
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			if f := v.Type().Field(i); f.IsExported() && f.Tag.Get("json") != "-" {
				fill(v.Field(i), depth)
			}
		}
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(v.Elem(), depth)
	case reflect.Slice:
		if depth < 5 {
			v.Set(reflect.MakeSlice(v.Type(), 1, 1))
			fill(v.Index(0), depth+1)
		}
	case reflect.Map:
		value := reflect.New(v.Type().Elem()).Elem()
		fill(value, depth)
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(reflect.ValueOf("key").Convert(v.Type().Key()), value)
	case reflect.String:
		v.SetString("text")
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int64:
		v.SetInt(PlainNumber)
	case reflect.Int, reflect.Int32:
		v.SetInt(1)
	case reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		v.SetUint(1)
	case reflect.Float64:
		v.SetFloat(0.5)
	}
}
