package sample

import (
	"nodenet/api"
	"nodenet/spec"
)

// A Route of the control socket has the types of these values.
type Route struct {
	Request any // nil: it has no body
	Answer  any
}

func get[A any]() Route     { return Route{Answer: Filled[A]()} }
func post[Q, A any]() Route { return Route{Request: Filled[Q](), Answer: Filled[A]()} }

// Routes returns all routes by method and path.
func Routes() map[string]Route {
	remove := Route{Answer: api.Empty{}}
	return map[string]Route{
		"GET /v1/status":                  get[api.Status](),
		"GET /v1/status/all":              get[[]api.NodeSummary](),
		"GET /v1/summary":                 get[api.Summary](),
		"GET /v1/doctor/all":              get[[]api.NodeChecks](),
		"GET /v1/forward":                 get[api.Empty](), // that of the request which it carries
		"GET /v1/doctor":                  get[[]api.Check](),
		"GET /v1/doctor/passive":          get[[]api.Check](),
		"GET /v1/endpoints":               get[[]api.Endpoint](),
		"GET /v1/routes":                  get[[]api.Route](),
		"GET /v1/trail/connection":        get[api.Trail](),
		"GET /v1/trail":                   get[api.Trail](),
		"GET /v1/links":                   get[[]api.Link](),
		"GET /v1/announcements":           get[[]api.AnnouncedPrefix](),
		"GET /v1/fdb":                     get[[]api.FDBEntry](),
		"GET /v1/leases":                  get[[]api.Lease](),
		"DELETE /v1/leases":               remove,
		"POST /v1/leases/import":          post[api.LeaseImport, api.LeasesImported](),
		"POST /v1/leases/diff":            post[api.LeaseImport, api.LeasesImported](),
		"GET /v1/reserved":                get[[]spec.Reservation](),
		"POST /v1/reserved":               post[spec.Reservation, spec.Reservation](),
		"DELETE /v1/reserved":             remove,
		"POST /v1/kubernetes":             post[api.KubernetesRequest, api.Changes](),
		"POST /v1/confirm":                post[api.Empty, api.Changes](),
		"POST /v1/acknowledge":            post[api.Empty, api.Changes](),
		"POST /v1/selfcheck":              post[api.Empty, api.Empty](),
		"GET /v1/networks":                get[[]spec.Network](),
		"POST /v1/networks":               post[spec.Network, spec.Network](),
		"DELETE /v1/networks":             remove,
		"POST /v1/apply":                  post[api.ApplyRequest, api.Applied](),
		"POST /v1/diff":                   post[api.ApplyRequest, api.Applied](),
		"GET /v1/export":                  get[api.Export](),
		"GET /v1/devices":                 get[[]api.Device](),
		"POST /v1/devices":                post[api.DeviceRequest, api.DeviceAccess](),
		"DELETE /v1/devices":              remove,
		"GET /v1/services":                get[[]api.Service](),
		"POST /v1/services":               post[spec.Service, api.Service](),
		"DELETE /v1/services":             remove,
		"GET /v1/service":                 get[api.Service](),
		"POST /v1/backends":               post[api.BackendChange, api.Service](),
		"POST /v1/admin":                  post[api.AdminRequest, api.Service](),
		"GET /v1/publishes":               get[[]spec.Publish](),
		"GET /v1/publishes/ipv6":          get[api.PublishIPv6](),
		"POST /v1/publishes/ipv6":         post[api.PublishIPv6, api.PublishIPv6](),
		"POST /v1/publishes":              post[spec.Publish, spec.Publish](),
		"POST /v1/handover":               post[api.Handover, []api.PortOwner](),
		"DELETE /v1/publishes":            remove,
		"GET /v1/policies":                get[[]api.Policy](),
		"POST /v1/policies":               post[spec.Policy, api.Policy](),
		"DELETE /v1/policies":             remove,
		"GET /v1/policies/test":           get[api.PolicyTest](),
		"GET /v1/ingress":                 get[[]api.IngressRoute](),
		"POST /v1/ingress":                post[spec.IngressRoute, api.IngressRoute](),
		"DELETE /v1/ingress":              remove,
		"POST /v1/ingress/set":            post[api.IngressEdit, api.IngressRoute](),
		"POST /v1/services/set":           post[api.ServiceEdit, api.Service](),
		"GET /v1/ingress/proxies":         get[api.IngressProxies](),
		"GET /v1/ingress/trace":           get[api.IngressTrace](),
		"POST /v1/ingress/traefik":        post[api.TraefikRequest, []api.TraefikRouter](),
		"GET /v1/ingress/ca":              get[api.Authority](),
		"POST /v1/ingress/ca":             post[api.Empty, api.Authority](),
		"GET /v1/lb/dump":                 get[api.LBDump](),
		"GET /v1/lb/trace":                get[api.LBTrace](),
		"GET /v1/firewall":                get[[]api.Firewall](),
		"POST /v1/firewall":               post[api.FirewallRequest, api.Changes](),
		"POST /v1/attach":                 post[api.AttachRequest, api.Attachment](),
		"POST /v1/adopt":                  post[api.AdoptRequest, []api.Adopted](),
		"POST /v1/detach":                 post[api.DetachRequest, api.Empty](),
		"POST /v1/check":                  post[api.DetachRequest, api.Attachment](),
		"GET /v1/names":                   get[[]spec.Name](),
		"POST /v1/names":                  post[spec.Name, spec.Name](),
		"DELETE /v1/names":                remove,
		"GET /v1/dns/settings":            get[api.DNSSettings](),
		"POST /v1/dns/settings":           post[api.DNSChange, api.Applied](),
		"POST /v1/dns/pause":              post[api.DNSPauseRequest, api.DNSPause](),
		"GET /v1/machines":                get[api.Machines](),
		"GET /v1/machine":                 get[api.Machine](),
		"POST /v1/machines":               post[api.MachineChange, api.Machine](),
		"DELETE /v1/machines":             remove,
		"POST /v1/machines/merge":         post[api.MachineMerge, api.Machine](),
		"POST /v1/machines/pause":         post[api.MachinePauseRequest, api.Machine](),
		"GET /v1/machines/why":            get[api.MachineVerdict](),
		"GET /v1/addresses":               get[api.AddressTables](),
		"GET /v1/addresses/scan":          get[api.Scan](),
		"POST /v1/addresses/scan":         post[api.ScanRequest, api.Scan](),
		"POST /v1/machines/import":        post[api.MachineImport, api.MachinesImported](),
		"POST /v1/machines/diff":          post[api.MachineImport, api.MachinesImported](),
		"GET /v1/machines/export":         get[api.MachineExport](),
		"POST /v1/dns/resume":             post[api.DNSResumeRequest, api.Empty](),
		"POST /v1/dns/query":              post[api.DNSQuery, api.DNSAnswer](),
		"GET /v1/dns/blocklists/status":   get[[]api.BlocklistStatus](),
		"POST /v1/dns/blocklists/refresh": post[api.BlocklistRefresh, []api.NodeBlocklists](),
		"POST /v1/dns/flush":              post[api.DNSFlush, []api.NodeDNSFlush](),
		"POST /v1/dns/trace":              post[api.DNSQuery, api.DNSTrace](),
		"POST /v1/dns/top":                post[api.DNSTopRequest, api.DNSTop](),
		"POST /v1/dns/wait":               post[api.DNSWait, api.DNSAnswer](),
		"GET /v1/ipam":                    get[[]api.Ring](),
		"GET /v1/ipam/explain":            get[api.Explanation](),
		"GET /v1/conflicts":               get[[]api.Conflict](),
		"POST /v1/node/forget":            post[api.ForgetRequest, api.Forgotten](),
		"GET /v1/node/evicted":            get[[]api.Evicted](),
		"DELETE /v1/node/evicted":         remove,
		"GET /v1/node/drain":              get[api.NodeDrain](),
		"POST /v1/node/drain":             post[api.DrainRequest, api.NodeDrain](),
		"POST /v1/leave":                  post[api.Empty, api.Departure](),
		"GET /v1/events":                  get[api.Events](),
		"GET /v1/traffic":                 get[api.Traffic](),
		"GET /v1/traffic/history":         get[api.History](),
		"GET /v1/dns/stats":               get[api.DNSStats](),
		"POST /v1/dns/log/search":         post[api.DNSLogFilter, api.DNSLog](),
		"GET /v1/peers":                   get[[]api.Peer](),
		"GET /v1/wait":                    get[api.Progress](),
		"GET /v1/secret":                  get[api.Rotation](),
		"POST /v1/secret/rotate":          post[api.RotateRequest, api.Rotation](),
		"GET /v1/ui":                      get[api.WebUI](),
		"POST /v1/ui":                     post[api.WebUIRequest, api.WebUI](),
		"DELETE /v1/ui":                   remove,
		"GET /v1/trust":                   get[api.Trust](),
		"POST /v1/trust":                  post[api.TrustRule, api.Trust](),
		"DELETE /v1/trust":                remove,
		"POST /v1/trust/mode":             post[api.TrustMode, api.Trust](),
		"GET /v1/exposure":                get[[]api.NodeExposure](),
		"GET /v1/exposure/all":            get[[]api.NodeExposure](),
		"GET /v1/encryption":              get[api.Encryption](),
		"POST /v1/encryption":             post[api.EncryptionRequest, api.Encryption](),
		"GET /v1/token":                   get[[]api.IssuedToken](),
		"POST /v1/token":                  post[api.TokenRequest, api.Token](),
		"DELETE /v1/token":                remove,
		"POST /v1/snapshot":               post[api.SnapshotRequest, api.Snapshot](),

		"GET /v1/ingress/certificates": get[[]api.Certificate](),
	}
}

// Answers returns the answers of Routes, changed so that each of the Commands succeeds.
func Answers() map[string]any {
	answers := map[string]any{}
	for name, r := range Routes() {
		answers[name] = r.Answer
	}
	progress, rotation, adopted := Filled[api.Progress](), Filled[api.Rotation](), Filled[[]api.Adopted]()
	progress.Error, rotation.Error, adopted[0].Error = "", "", ""
	answers["GET /v1/wait"], answers["POST /v1/secret/rotate"], answers["POST /v1/adopt"] = progress, rotation, adopted
	answers["POST /v1/diff"] = api.Applied{Changes: []api.ObjectChange{}, Unchanged: 1, Warnings: []string{"text"}}
	switched := Filled[api.Encryption]()
	switched.Error = ""
	answers["POST /v1/encryption"] = switched
	exposed := Filled[[]api.NodeExposure]()
	exposed[0].Error = ""
	answers["GET /v1/exposure/all"] = exposed
	refreshed := Filled[[]api.NodeBlocklists]()
	refreshed[0].Error, refreshed[0].Lists[0].Error, refreshed[0].Lists[0].Loading = "", "", false
	answers["POST /v1/dns/blocklists/refresh"] = refreshed
	flushed := Filled[[]api.NodeDNSFlush]()
	flushed[0].Error = ""
	answers["POST /v1/dns/flush"] = flushed
	scanned := Filled[api.Scan]()
	scanned.Error = ""
	answers["POST /v1/addresses/scan"] = scanned
	answers["GET /v1/addresses/scan"] = scanned
	idle := Filled[api.NodeDrain]()
	idle.Waiting, idle.Kept = nil, nil
	answers["GET /v1/node/drain"], answers["POST /v1/node/drain"] = idle, idle

	test, trace, route := Filled[api.PolicyTest](), Filled[api.IngressTrace](), Filled[api.IngressRoute]()
	test.Results[0].Differs, trace.Problem = false, ""
	route.Host, route.Path, route.Exact = "a.example", "/", false
	route.Name = ""
	answers["GET /v1/policies/test"], answers["GET /v1/ingress/trace"] = test, trace
	answers["GET /v1/ingress"] = []api.IngressRoute{route, Filled[api.IngressRoute]()}
	return answers
}
