package dns

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sort"
	"time"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin"
	"nodenet/dns/plugin/packed"
	"nodenet/internal/access"
)

const defaultBufsize = packed.Bufsize

// serve answers a packet. reply gets the packed answer: none, one, or of a zone
// transfer as many as it takes.
func (s *Server) serve(ctx context.Context, t *table, b []byte, from netip.AddrPort, proto string,
	reply func([]byte)) {
	defer func() {
		if r := recover(); r != nil {
			s.panicked("dns server", r)
		}
	}()
	if len(b) < packed.HeaderLen || b[2]&0x80 != 0 {
		return // never answer an answer
	}
	req := new(wire.Msg)
	rcode := checkHeader(b)
	if rcode == wire.RcodeSuccess && req.Unpack(b) != nil {
		rcode = wire.RcodeFormatError
	}
	if rcode != wire.RcodeSuccess { // the bare header: ID, opcode, RD, CD
		reply([]byte{b[0], b[1], 0x80 | b[2]&0x79, b[3]&0x10 | rcode, 0, 0, 0, 0, 0, 0, 0, 0})
		return
	}
	from = netip.AddrPortFrom(from.Addr().WithZone(""), from.Port())
	if ctx, reply = t.authenticate(ctx, req, b, from, proto, reply); reply == nil {
		return
	}
	if q := req.Question; (proto == "tcp" || proto == "tls") && len(q) == 1 &&
		(q[0].Qtype == wire.TypeAXFR || q[0].Qtype == wire.TypeIXFR) {
		s.transfer(ctx, t, req, from, proto, reply)
		return
	}
	if msg := s.answer(ctx, t, req, from, proto, nil); msg != nil {
		reply(msg)
	}
}

// checkHeader returns the code for a message that is refused by its header alone.
func checkHeader(b []byte) (rcode byte) {
	count := func(section int) uint16 { return binary.BigEndian.Uint16(b[4+2*section:]) }
	switch {
	case b[2]>>3&0xF == wire.OpcodeNotify && count(0) == 1 && count(1) <= 1 && count(2) == 0 && count(3) <= 4:
	case b[2]>>3&0xF != wire.OpcodeQuery:
		return wire.RcodeNotImplemented
	case count(0) != 1, count(1) > 0, count(2) > 1, count(3) > 4: // OPT, TSIG and little else
		return wire.RcodeFormatError
	}
	return wire.RcodeSuccess
}

// answer turns a query into the packed reply for its client, or nil when it
// must not be answered. proto is udp, tcp, tls or https; trace is nil when the
// question's way is not recorded. It never panics.
func (s *Server) answer(ctx context.Context, t *table, req *wire.Msg, from netip.AddrPort, proto string,
	trace *plugin.Trace) []byte {
	q := newQuery(t, req, from, proto)
	q.Trace = trace
	return s.answerQuery(ctx, q)
}

func newQuery(t *table, req *wire.Msg, from netip.AddrPort, proto string) *query {
	return &query{table: t, start: time.Now(), Query: plugin.Query{
		Msg: req, Client: from, Local: t.addr, TCP: proto != "udp", Proto: proto, Ask: t.ask,
	}}
}

func (s *Server) answerQuery(ctx context.Context, q *query) []byte {
	size, opt, reply := s.resolve(ctx, q)
	if reply == nil {
		return nil
	}
	finish(q, reply, opt)
	msg, whole, err := pack(reply, size)
	if err != nil {
		s.log.Error("pack answer", "name", q.Name, "type", wire.TypeToString[q.Type], "err", err)
		reply.Answer, reply.Ns, reply.Extra = nil, nil, nil
		reply.Rcode = wire.RcodeServerFailure
		if msg, err = reply.Pack(); err != nil {
			return nil
		}
	}
	s.metrics.observe(q, reply)
	if q.Sent != nil && whole && (opt == nil || len(opt.Option) == 0) {
		q.Sent(msg)
	}
	restoreCase(msg, q.Msg)
	return msg
}

// transferPart is about how long a message of a zone transfer is.
const transferPart = 16 << 10

// transfer answers with the records of a zone, in several messages (RFC 5936 section
// 2.2).
func (s *Server) transfer(ctx context.Context, t *table, req *wire.Msg, from netip.AddrPort, proto string,
	send func([]byte)) {
	q := newQuery(t, req, from, proto)
	_, opt, reply := s.resolve(ctx, q)
	if reply == nil {
		return
	}
	for rrs, first := reply.Answer, true; first || len(rrs) > 0; first = false {
		n, size, least := 0, 0, 1
		if first { // to a client of IXFR, a SOA alone means that it is up to date
			least = 2
		}
		for n < len(rrs) && (n < least || size+wire.Len(rrs[n]) < transferPart) {
			size += wire.Len(rrs[n])
			n++
		}
		m := &wire.Msg{MsgHdr: reply.MsgHdr, Answer: rrs[:n:n], Ns: reply.Ns}
		rrs = rrs[n:]
		finish(q, m, opt)
		b, err := m.Pack()
		if err != nil {
			s.log.Error("pack zone transfer", "zone", q.Name, "err", err)
			return
		}
		restoreCase(b, req)
		send(b)
	}
	s.metrics.observe(q, reply)
}

// resolve returns the reply to a message, the OPT record for it and how long it may
// be. A nil reply: there must be none.
func (s *Server) resolve(ctx context.Context, q *query) (size int, opt *wire.OPT, reply *wire.Msg) {
	if size, opt, reply = s.check(q); reply != nil {
		return size, opt, reply
	}
	if reply = s.runChain(ctx, q); reply != nil && fromCluster(&q.Query) {
		if q.block.nearest {
			s.clients.Load().nearestFirst(reply.Answer)
		}
		if s.saved.Load() {
			explainSaved(&q.Query, reply)
		}
	}
	return size, opt, reply
}

// check does what the protocol asks before a name is looked at. It returns
// the size limit of the answer, the OPT record to send (nil: none), and a
// reply when the question ends here.
func (s *Server) check(q *query) (size int, opt *wire.OPT, reply *wire.Msg) {
	size = wire.MinMsgSize
	if q.TCP {
		size = wire.MaxMsgSize
	}
	opts := 0
	for _, rr := range q.Msg.Extra {
		o, ok := rr.(*wire.OPT)
		if !ok {
			continue
		}
		if opts++; opts > 1 || o.Hdr.Name != "." {
			return size, nil, plugin.Refusal(wire.RcodeFormatError) // RFC 6891 section 6.1.1
		}
		opt = &wire.OPT{Hdr: wire.RR_Header{Name: ".", Rrtype: wire.TypeOPT}}
		opt.SetUDPSize(defaultBufsize)
		if o.Do() {
			opt.SetDo()
			q.DO = true
		}
		if !q.TCP {
			size = max(size, min(int(o.UDPSize()), defaultBufsize))
		}
		if o.Version() != 0 {
			return size, opt, plugin.Refusal(wire.RcodeBadVers)
		}
	}
	if len(q.Msg.Question) != 1 {
		return size, opt, plugin.Refusal(wire.RcodeFormatError)
	}
	question := q.Msg.Question[0]
	q.Name, q.Type, q.Class = wire.CanonicalName(question.Name), question.Qtype, question.Qclass
	if q.block = q.table.of(&q.Query); q.block == nil {
		q.Explain(wire.ExtendedErrorCodeNotAuthoritative, "no server block for this name")
		return size, opt, plugin.Refusal(wire.RcodeRefused)
	}
	if b := q.block.bufsize; b != 0 && opt != nil {
		opt.SetUDPSize(b)
		if !q.TCP {
			size = max(wire.MinMsgSize, min(int(q.Msg.IsEdns0().UDPSize()), int(b)))
		}
	}
	if q.block.nsid != "" && opt != nil {
		if slices.ContainsFunc(q.Msg.IsEdns0().Option,
			func(o wire.EDNS0) bool { return o.Option() == wire.EDNS0NSID }) {
			opt.Option = append(opt.Option,
				&wire.EDNS0_NSID{Code: wire.EDNS0NSID, Nsid: fmt.Sprintf("%x", q.block.nsid)})
		}
	}
	switch q.Type {
	case wire.TypeAXFR, wire.TypeIXFR:
		if !q.block.has("transfer") {
			return size, opt, plugin.Refusal(wire.RcodeRefused)
		}
	case wire.TypeMAILA, wire.TypeMAILB:
		return size, opt, plugin.Refusal(wire.RcodeRefused)
	case wire.TypeOPT, wire.TypeTSIG, wire.TypeTKEY, wire.TypeNone:
		return size, opt, plugin.Refusal(wire.RcodeFormatError)
	case wire.TypeANY:
		if q.Class == wire.ClassINET && !q.block.servesANY {
			return size, opt, minimalANY(question.Name)
		}
	}
	return size, opt, nil
}

// minimalANY is the synthesized answer of RFC 8482 section 4.2.
func minimalANY(name string) *wire.Msg {
	return &wire.Msg{Answer: []wire.RR{&wire.HINFO{
		Hdr: wire.RR_Header{Name: name, Rrtype: wire.TypeHINFO, Class: wire.ClassINET, Ttl: 8482},
		Cpu: "RFC8482",
	}}}
}

// runChain runs the chain of the block. Errors and panics become SERVFAIL,
// no answer REFUSED. A nil reply: there must be none.
func (s *Server) runChain(ctx context.Context, q *query) (reply *wire.Msg) {
	defer func() {
		if r := recover(); r != nil {
			s.panicked("dns chain for "+q.Name, r)
			reply = plugin.Refusal(wire.RcodeServerFailure)
		}
	}()
	q.Block = q.block.name
	if !s.admits(q.block, &q.Query) {
		s.opt.Trust.NoteRefusal(q.Client.Addr().Unmap())
		q.Explain(wire.ExtendedErrorCodeProhibited,
			"the client is not trusted: `nodectl trust add PREFIX` or `acl { allow net PREFIX }` admits it")
		return plugin.Refusal(wire.RcodeRefused)
	}
	if q.block.private && isMasqueraded(ctx) && !q.block.allows(&q.Query) {
		q.NoCluster = !access.JudgeMasqueraded(access.ClusterNames).Allowed
	}
	if q.block.passesEDNS {
		q.Options = clientOptions(&q.Query)
	}
	if q.block.debug && q.Trace == nil {
		q.Trace = new(plugin.Trace)
		defer func() { s.logTrace(q) }()
	}
	reply, err := s.serveClient(ctx, q)
	switch {
	case errors.Is(err, plugin.ErrDrop):
		s.metrics.queries.Add(1)
		return nil
	case err != nil:
		if len(q.EDE) == 0 && !errors.Is(err, context.Canceled) {
			q.Explain(wire.ExtendedErrorCodeOther, err.Error())
		}
		return plugin.Refusal(wire.RcodeServerFailure)
	case reply == nil:
		q.Explain(wire.ExtendedErrorCodeNotAuthoritative, "no directive answers for this name")
		return plugin.Refusal(wire.RcodeRefused)
	}
	return reply
}

// logTrace logs the way of a question, one line a plugin that did more than
// pass it on.
func (s *Server) logTrace(q *query) {
	for _, st := range q.Trace.Steps() {
		if st.Decision == "passed on" && st.Err == "" {
			continue
		}
		args := []any{"client", q.Client, "name", st.Name, "type", wire.Type(st.Type), "plugin", st.Plugin, "decision",
			st.Decision, "took", st.Took}
		for _, extra := range []struct{ key, val string }{
			{"rcode", st.Rcode}, {"upstream", st.Upstream}, {"origin", st.Origin}, {"err", st.Err},
		} {
			if extra.val != "" {
				args = append(args, extra.key, extra.val)
			}
		}
		s.log.Info("dns trace", args...)
	}
}

// finish gives a reply the header, question and OPT of its query.
func finish(q *query, m *wire.Msg, opt *wire.OPT) {
	rcode, aa, ad := m.Rcode, m.Authoritative, m.AuthenticatedData
	m.MsgHdr = wire.MsgHdr{
		Id:                 q.Msg.Id,
		Response:           true,
		Opcode:             q.Msg.Opcode,
		Authoritative:      aa,
		RecursionDesired:   q.Msg.RecursionDesired,
		RecursionAvailable: q.block != nil && q.block.recurse,
		AuthenticatedData:  ad && (q.DO || q.Msg.AuthenticatedData),
		CheckingDisabled:   q.Msg.CheckingDisabled,
		Rcode:              rcode,
	}
	if q.RecursionAvailable != nil {
		m.RecursionAvailable = *q.RecursionAvailable
	}
	if q.RecursionDesired != nil {
		m.RecursionDesired = *q.RecursionDesired
	}
	m.Compress = true
	m.Question = q.Msg.Question
	if len(m.Question) == 1 && q.Name != "" {
		// In lower case, so that compression finds it, until restoreCase.
		m.Question = []wire.Question{{Name: q.Name, Qtype: m.Question[0].Qtype, Qclass: m.Question[0].Qclass}}
		m.Answer = packed.LowerOwners(m.Answer, q.Name)
	}
	if opt == nil {
		if rcode > 0xF { // does not fit without OPT
			m.Rcode = wire.RcodeServerFailure
		}
		return
	}
	for _, e := range q.EDE {
		opt.Option = append(opt.Option, e)
	}
	m.Extra = plugin.Join(m.Extra, []wire.RR{opt})
}

// restoreCase writes the question's name into a packed reply as it was asked.
func restoreCase(msg []byte, req *wire.Msg) {
	if len(req.Question) != 1 || len(msg) < packed.HeaderLen || msg[5] != 1 {
		return
	}
	var name [256]byte
	n, err := wire.PackDomainName(req.Question[0].Name, name[:], 0, nil, false)
	if err == nil && packed.HeaderLen+n <= len(msg) {
		copy(msg[packed.HeaderLen:], name[:n])
	}
}

// pack packs a message into at most size bytes. First it leaves out what is
// optional, whole: additional addresses, then the authority section of a
// positive answer. Only when records of the answer itself are missing is the
// message marked truncated (RFC 2181 section 9). It reports whether nothing was
// left out.
func pack(m *wire.Msg, size int) (msg []byte, whole bool, err error) {
	fits := func() bool {
		msg, err = m.Pack()
		return err != nil || len(msg) <= size
	}
	if fits() {
		return msg, err == nil, err
	}
	m.Extra = slices.DeleteFunc(slices.Clone(m.Extra), func(rr wire.RR) bool { return rr.Header().Rrtype != wire.TypeOPT })
	if fits() {
		return msg, false, err
	}
	answers := m.Answer
	if len(answers) > 0 {
		if m.Ns = nil; fits() {
			return msg, false, err
		}
	}
	m.Truncated = true
	n := sort.Search(len(answers), func(i int) bool {
		m.Answer = answers[:i+1]
		return !fits()
	})
	if m.Answer = answers[:n]; fits() {
		return msg, false, err
	}
	if m.Answer, m.Ns = nil, nil; fits() {
		return msg, false, err
	}
	// Long explanations: the bare OPT always fits.
	for _, rr := range m.Extra {
		rr.(*wire.OPT).Option = nil
	}
	msg, err = m.Pack()
	return msg, false, err
}
