package ingress

import (
	"net/http"
	"slices"
	"strings"

	"github.com/klauspost/compress/gzhttp"
	"golang.org/x/net/http/httpguts"
)

// compressing wraps a handler. The library chooses the coding, and leaves short answers as they are.
var compressing, _ = gzhttp.NewWrapper(gzhttp.SetContentType(false), gzhttp.ContentTypeFilter(isText)) // valid options

// compressors has a place for each answer that is being compressed. One takes about 1 MB for as long as its client
// reads, so further answers go out uncompressed.
type compressors chan struct{}

func newCompressors(memory uint64) compressors {
	return make(compressors, min(max(memory>>24, 8), 256))
}

// isText reports whether a Content-Type is worth compressing. Event streams are not: they would hold a place for hours.
func isText(contentType string) bool {
	kind, _, _ := strings.Cut(strings.ToLower(contentType), ";")
	group, name, _ := strings.Cut(strings.TrimSpace(kind), "/")
	switch {
	case group == "text":
		return name != "event-stream"
	case strings.HasPrefix(name, "grpc"):
		return false
	}
	return strings.HasSuffix(name, "+json") || strings.HasSuffix(name, "+xml") || slices.Contains([]string{
		"json", "x-ndjson", "xml", "javascript", "x-javascript", "yaml", "wasm", "ttf", "otf"}, name)
}

// serve calls forward with a writer that compresses the answer if it is suitable.
func (c compressors) serve(w http.ResponseWriter, r *http.Request, forward func(http.ResponseWriter)) {
	if r.Header["Upgrade"] != nil {
		forward(w)
		return
	}
	out := &weakTag{ResponseWriter: w}
	var place bool
	defer func() {
		if place {
			<-c
		}
	}()
	compressing(http.HandlerFunc(func(packed http.ResponseWriter, _ *http.Request) {
		w.Header().Del("Vary") // the library sets it for all answers
		forward(&choosing{ResponseWriter: w, choose: func() http.ResponseWriter {
			h := w.Header()
			if !isText(h.Get("Content-Type")) || h["Content-Encoding"] != nil || h["Content-Range"] != nil ||
				h["Content-Digest"] != nil || httpguts.HeaderValuesContainsToken(h["Cache-Control"], "no-transform") {
				return w
			}
			if !httpguts.HeaderValuesContainsToken(h["Vary"], "Accept-Encoding") {
				h.Add("Vary", "Accept-Encoding")
			}
			if _, accepted := packed.(*gzhttp.GzipResponseWriter); !accepted {
				return w
			}
			select {
			case c <- struct{}{}:
				place = true
				return packed
			default:
				return w
			}
		}})
	})).ServeHTTP(out, r)
}

// choosing is an answer that gets its writer when its headers are known. The library holds back the headers until
// there is a body, which clients of an event stream do not expect.
type choosing struct {
	http.ResponseWriter
	choose func() http.ResponseWriter // nil: it has been called
}

// WriteHeader implements http.ResponseWriter.
func (c *choosing) WriteHeader(status int) {
	if c.choose != nil && status >= http.StatusOK {
		c.ResponseWriter, c.choose = c.choose(), nil
	}
	c.ResponseWriter.WriteHeader(status)
}

// Unwrap is for http.ResponseController.
func (c *choosing) Unwrap() http.ResponseWriter { return c.ResponseWriter }

// weakTag marks the ETag of a compressed answer as weak. A strong one promises the same bytes, so a client could
// resume the download with a range of the uncompressed ones (RFC 9110 section 8.8.3.3).
type weakTag struct{ http.ResponseWriter }

// WriteHeader implements http.ResponseWriter.
func (w *weakTag) WriteHeader(status int) {
	if h := w.Header(); h["Content-Encoding"] != nil && strings.HasPrefix(h.Get("Etag"), `"`) {
		h.Set("Etag", "W/"+h.Get("Etag"))
	}
	w.ResponseWriter.WriteHeader(status)
}

// Unwrap is for http.ResponseController.
func (w *weakTag) Unwrap() http.ResponseWriter { return w.ResponseWriter }
