package dns

import (
	"encoding/base64"
	"io"
	"net/http"
	"net/netip"
	"strconv"

	wire "github.com/miekg/dns"

	"nodenet/dns/plugin/packed"
)

// dohPath is where queries over HTTPS go (RFC 8484).
const (
	dohPath = "/dns-query"
	dohType = "application/dns-message"
)

func (s *Server) dohHandler(at site) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != dohPath {
			http.NotFound(w, r)
			return
		}
		var (
			query []byte
			err   error
		)
		switch r.Method {
		case http.MethodGet:
			query, err = base64.RawURLEncoding.DecodeString(r.URL.Query().Get("dns"))
		case http.MethodPost:
			if r.Header.Get("Content-Type") != dohType {
				http.Error(w, "the body must be "+dohType, http.StatusUnsupportedMediaType)
				return
			}
			query, err = io.ReadAll(http.MaxBytesReader(w, r.Body, wire.MaxMsgSize))
		default:
			http.Error(w, "GET or POST", http.StatusMethodNotAllowed)
			return
		}
		from, perr := netip.ParseAddrPort(r.RemoteAddr)
		if err != nil || perr != nil {
			http.Error(w, "no DNS message", http.StatusBadRequest)
			return
		}
		from = netip.AddrPortFrom(from.Addr().Unmap(), from.Port())
		t := s.table(at)
		reply := s.appendPacked(r.Context(), nil, t, query, from)
		if reply == nil {
			s.serve(r.Context(), t, query, from, "https", func(b []byte) { reply = b })
		}
		if reply == nil {
			http.Error(w, "no DNS message, or no response to it", http.StatusBadRequest)
			return
		}
		w.Header().Set("Content-Type", dohType)
		if age, ok := packed.Freshness(reply); ok {
			w.Header().Set("Cache-Control", "max-age="+strconv.FormatUint(uint64(age), 10))
		}
		_, _ = w.Write(reply) // a client that is gone is no failure
	})
}
