package main

import (
	"context"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/spec"
)

// This file turns the names that users know into what the daemon is asked for.

// endpointsCalled returns the endpoints that a text names; see spec.FindCalled.
func endpointsCalled(all []api.Endpoint, text string) ([]api.Endpoint, error) {
	return spec.FindCalled(text, slices.Values(all), func(e api.Endpoint) spec.Called {
		return spec.Called{ID: e.ID, Name: e.Name, Namespace: e.Namespace, Network: e.Network, Names: e.Names}
	})
}

// withAddress replaces the name of a workload at the beginning of NAME[:PORT] by its address. Any other text
// stays, for its parser to accept or refuse.
func withAddress(ctx context.Context, d *api.Client, text string) (string, error) {
	end := strings.IndexAny(text+":", ":=@")
	if _, err := netip.ParseAddr(text[:end]); err == nil || strings.Count(text, ":") > 1 {
		return text, nil
	}
	all, _ := d.Endpoints(ctx) // the request that follows reports a daemon that does not answer
	found, err := endpointsCalled(all, text[:end])
	if err != nil || len(found) == 0 || len(found[0].Addrs) == 0 {
		return text, err
	}
	for _, e := range found[1:] {
		if e.Node != found[0].Node || spec.AttachmentID(e.ID) != spec.AttachmentID(found[0].ID) {
			return "", usagef("%s: several workloads have this name: give an address from 'nodectl endpoints'", text[:end])
		}
	}
	if a := found[0].Addrs[0]; a.Is6() && strings.HasPrefix(text[end:], ":") {
		return "[" + a.String() + "]" + text[end:], nil
	}
	return found[0].Addrs[0].String() + text[end:], nil
}

// localService returns a service without connection counts, for which the daemon would wait for all nodes.
func localService(ctx context.Context, d *api.Client, name string) (api.Service, error) {
	return api.Get[api.Service](ctx, d, api.PathService+"?name="+url.QueryEscape(name)+"&count=false")
}

// hasService asks for one service, because a list of 10 000 takes a second.
func hasService(ctx context.Context, d *api.Client, name string) bool {
	_, err := localService(ctx, d, name)
	return err == nil
}

// serviceCalled is fullName, but a bare name that the default namespace lacks means the only service with that
// name. Verbs that add or remove something never guess like this.
func serviceCalled(ctx context.Context, d *api.Client, text string) string {
	if strings.Contains(text, ".") || hasService(ctx, d, fullName(text)) {
		return fullName(text)
	}
	all, _ := d.Services(ctx) // as above
	all = slices.DeleteFunc(all, func(s api.Service) bool { return s.Name != text })
	if len(all) != 1 {
		return fullName(text)
	}
	return all[0].FullName()
}
