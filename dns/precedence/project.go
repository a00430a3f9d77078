package precedence

import wire "github.com/miekg/dns"

// projectOption is an EDNS option for local use (RFC 6891 section 9). A standby queries other nodes from its host's
// address, and names its client's Compose project by it. That grants nothing: each container has a name of its own too.
const projectOption = 65078

// WithProject adds the option to a query without an OPT record.
func WithProject(q *wire.Msg, project string) {
	q.SetEdns0(wire.DefaultMsgSize, false)
	if project != "" {
		opt := q.IsEdns0()
		opt.Option = append(opt.Option, &wire.EDNS0_LOCAL{Code: projectOption, Data: []byte(project)})
	}
}

// ProjectIn returns the project that a query names, or "".
func ProjectIn(q *wire.Msg) string {
	opt := q.IsEdns0()
	if opt == nil {
		return ""
	}
	for _, o := range opt.Option {
		if local, ok := o.(*wire.EDNS0_LOCAL); ok && local.Code == projectOption {
			return string(local.Data)
		}
	}
	return ""
}
