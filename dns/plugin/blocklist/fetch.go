package blocklist

import (
	"bufio"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"
	"unicode"

	"nodenet/config/usertext"
	"nodenet/dns/namelist"
	"nodenet/internal/base/filestamp"
)

const (
	dialTimeout     = 5 * time.Second // for each address
	stallTimeout    = 30 * time.Second
	downloadTimeout = 15 * time.Minute
	maxRedirects    = 10
	guardedEntries  = 100 // a shorter list may well lose most of its entries
)

var errUnchanged = errors.New("the list has not changed")

// content is the text of a list while it arrives.
type content struct {
	text    io.Reader
	close   func() error
	version version
	file    string // empty: a download
	// unframed means that only the end of the connection ends it, so a cut is no error (RFC 9112 section 6.3).
	unframed bool
	last     byte
}

// open returns the decompressed list, or errUnchanged.
func (s *subscription) open(have version) (*content, error) {
	open := s.download
	if filepath.IsAbs(s.source) {
		open = s.openFile
	}
	c, err := open(have)
	if err != nil {
		return nil, err
	}
	in := bufio.NewReader(c.text)
	c.text = in
	magic, err := in.Peek(2)
	if string(magic) == "\x1f\x8b" {
		c.unframed = false // gzip ends with a checksum
		c.text, err = gzip.NewReader(in)
	}
	if err != nil && err != io.EOF {
		_ = c.close()
		return nil, cutOff(err)
	}
	return c, nil
}

func (c *content) Read(b []byte) (int, error) {
	n, err := c.text.Read(b)
	if n > 0 {
		c.last = b[n-1]
	}
	if err != nil && err != io.EOF {
		err = cutOff(err)
	}
	return n, err
}

func cutOff(err error) error { return fmt.Errorf("it is cut off or damaged: %s", unquoted(err)) }

// unquoted ends a message before its first quotation: net/http quotes URLs, and whatever a server has sent.
func unquoted(err error) string {
	text := err.Error()
	if i := strings.IndexFunc(text, func(r rune) bool { return r == '"' || !unicode.IsPrint(r) }); i >= 0 {
		text = text[:i]
	}
	return fmt.Sprintf("%.200s", strings.TrimRight(text, " :"))
}

// complete looks for the signs of a partial list or an error page that reading does not find. old may be nil.
func (c *content) complete(old, now *namelist.Table) error {
	switch {
	case c.file != "" && filestamp.Of(c.file).String() != c.version.ETag:
		return errors.New("the file changed while it was read")
	case c.unframed && c.last != '\n':
		return errors.New("it is cut off: the server sent no length, and the last line has no end")
	case old == nil:
	case c.unframed && now.Entries*10 < old.Entries*9,
		now.Entries*10 < old.Entries && (now.Skipped > now.Entries || c.file == "" && old.Entries >= guardedEntries):
		return fmt.Errorf("it seems cut off, with %d entries after %d (to accept that, remove the list and add it again)",
			now.Entries, old.Entries)
	}
	return nil
}

func (s *subscription) openFile(have version) (*content, error) {
	info, err := os.Stat(s.source)
	switch {
	case errors.Is(err, os.ErrNotExist) && strings.HasPrefix(strings.TrimPrefix(s.source, "/var"), "/tmp/"):
		return nil, fmt.Errorf("%s: %w (under systemd the daemon has its own /tmp)", s.source, cause(err))
	case err != nil:
		return nil, fmt.Errorf("%s: %w", s.source, cause(err))
	case !info.Mode().IsRegular(): // opening a pipe or a device may block
		return nil, fmt.Errorf("%s: not a regular file", s.source)
	case info.Size() == 0: // so may reading a file of /proc
		return nil, errors.New("it is empty")
	case info.Size() > usertext.Blocklist.Limit:
		return nil, namelist.ErrTooLong
	case s.stamp.String() == have.ETag:
		return nil, errUnchanged
	}
	f, err := os.Open(s.source)
	if err != nil {
		return nil, err
	}
	return &content{text: f, close: f.Close, version: version{ETag: s.stamp.String()}, file: s.source}, nil
}

func (s *subscription) download(have version) (*content, error) {
	req, err := http.NewRequestWithContext(s.ctx, http.MethodGet, s.source, nil)
	if err != nil {
		return nil, errors.New("its URL is invalid")
	}
	req.Header.Set("User-Agent", "nodenet")
	if have.ETag != "" {
		req.Header.Set("If-None-Match", have.ETag)
	}
	if have.Modified != "" {
		req.Header.Set("If-Modified-Since", have.Modified)
	}
	transport := &http.Transport{
		Proxy: http.ProxyFromEnvironment, DialContext: s.dial, DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10,
	}
	if s.publicOnly {
		transport.Proxy = nil // it would resolve the name itself
		transport.DialContext = s.dialPublic
	}
	client := http.Client{Timeout: downloadTimeout, CheckRedirect: checkRedirect, Transport: transport}
	r, err := client.Do(req)
	switch {
	case err != nil:
		return nil, fmt.Errorf("download failed: %s", unquoted(cause(err)))
	case r.StatusCode == http.StatusNotModified && have != version{}:
		err = errUnchanged
	case r.StatusCode != http.StatusOK:
		err = fmt.Errorf("download failed: HTTP %d %s", r.StatusCode, http.StatusText(r.StatusCode))
	case r.ContentLength > usertext.Blocklist.Limit:
		err = namelist.ErrTooLong
	}
	if err != nil {
		r.Body.Close()
		return nil, err
	}
	return &content{
		text: r.Body, close: r.Body.Close, version: version{r.Header.Get("ETag"), r.Header.Get("Last-Modified")},
		unframed: r.ContentLength < 0 && len(r.TransferEncoding) == 0 && !r.Uncompressed,
	}, nil
}

func checkRedirect(next *http.Request, via []*http.Request) error {
	next.Header.Del("Referer") // its query may have a token
	switch {
	case len(via) > maxRedirects:
		return errors.New("too many redirects")
	case via[len(via)-1].URL.Scheme == "https" && next.URL.Scheme != "https":
		return errors.New("redirect from HTTPS to HTTP")
	}
	return nil
}

// dial resolves by the node's server first. The host's resolver may be this node or a peer, where a list can block
// its own host, or it may be the server that this node has replaced.
func (s *subscription) dial(ctx context.Context, network, address string) (_ net.Conn, failed error) {
	host, port, _ := net.SplitHostPort(address)
	var targets []string
	if net.ParseIP(host) == nil {
		for _, a := range s.Lookup(Unfiltered(s.ctx), host) {
			targets = append(targets, net.JoinHostPort(a.String(), port))
		}
	}
	dialer := net.Dialer{Timeout: dialTimeout}
	if targets == nil {
		targets, dialer.Timeout = []string{address}, stallTimeout
	}
	for _, target := range targets {
		c, err := dialer.DialContext(ctx, network, target)
		if err == nil {
			return impatient{c}, nil
		}
		failed = cmp.Or(failed, err)
	}
	if lookup, ok := errors.AsType[*net.DNSError](failed); ok {
		return nil, fmt.Errorf("this node's DNS server gave no address for %s (check its upstreams), nor did the "+
			"host's resolver: %s", host, lookup.Err)
	}
	return nil, failed
}

// impatient is a connection that fails when the server stalls.
type impatient struct{ net.Conn }

func (c impatient) Read(b []byte) (int, error) {
	_ = c.SetReadDeadline(time.Now().Add(stallTimeout)) // Read reports a closed connection
	return c.Conn.Read(b)
}
