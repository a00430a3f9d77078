package fields

import (
	"bytes"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

const size = 32 << 10

// pieces returns at most n bytes at a time.
type pieces struct {
	io.Reader
	n int
}

func (p pieces) Read(b []byte) (int, error) { return p.Reader.Read(b[:min(len(b), p.n)]) }

// passes reports whether all of a stream arrives unchanged. That must not depend on its pieces.
func passes(t *testing.T, stream string) bool {
	t.Helper()
	var results []bool
	for _, n := range []int{1, 2, 7, 10, 100} {
		got, _ := io.ReadAll(io.LimitReader(NewReader(pieces{strings.NewReader(stream), n}, size), int64(len(stream)+1)))
		results = append(results, string(got) == stream)
	}
	if slices.Contains(results, !results[0]) {
		t.Errorf("passes in pieces of different sizes: %v", results)
	}
	return results[0]
}

func TestLines(t *testing.T) {
	const start = "GET / HTTP/1.1\r\n"
	head := start + strings.Repeat("a:\r\n", Most-1) + "\r\n"
	for what, tc := range map[string]struct {
		stream string
		want   bool
	}{
		"the most":            {head, true},
		"several such heads":  {head + head + strings.ReplaceAll(head, "\r", "") + head, true},
		"too many":            {start + strings.Repeat("a:\r\n", 2*Most), false},
		"folded":              {start + strings.Repeat("a:\n \n", Most), false},
		"after an empty line": {"\r\n" + start + strings.Repeat("a:\n", 2*Most), false},
		"half a preface":      {preface[:18] + strings.Repeat("a:\n", 2*Most), false},
	} {
		if got := passes(t, tc.stream); got != tc.want {
			t.Errorf("%s: passes: %t, want %t", what, got, tc.want)
		}
	}
}

// TestBody: its lines count for nothing, also those that have arrived with the head.
func TestBody(t *testing.T) {
	first, rest := "POST / HTTP/1.1\r\n\r\n"+strings.Repeat("a\n", 2*Most), strings.Repeat("b\n", 2*Most)
	next := "GET / HTTP/1.1\r\n\r\n"
	for _, body := range []string{"", rest} {
		r := NewReader(iotest.HalfReader(strings.NewReader(first+body+next)), size)
		r.Read(make([]byte, 2*len(first)))
		r.InHead(false)
		got := make([]byte, len(body))
		io.ReadFull(r, got)
		r.InHead(true)
		if after, _ := io.ReadAll(io.LimitReader(r, 100)); string(got) != body || string(after) != next {
			t.Errorf("the body's rest is %.10q, and then comes %q", got, after)
		}
	}
}

// requests returns a stream with n requests that have some more fields. They use padding, priority, CONTINUATION and
// the table of HPACK, and their bodies look like frames.
func requests(n int, more ...[2]string) string {
	var stream, block bytes.Buffer
	stream.WriteString(preface)
	frames, encoder := http2.NewFramer(&stream, nil), hpack.NewEncoder(&block)
	frames.WriteSettings()
	for i := range n {
		block.Reset()
		for _, f := range append([][2]string{{":method", "POST"}, {":scheme", "http"}, {":path", fmt.Sprint("/", i)}}, more...) {
			encoder.WriteField(hpack.HeaderField{Name: f[0], Value: f[1]})
		}
		id, b := uint32(2*i+1), block.Bytes()
		cut := min(i%5*3, len(b))
		frames.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: b[:cut], PadLength: uint8(i % 3 * 100),
			Priority: http2.PriorityParam{Weight: uint8(i % 2 * 255)}})
		frames.WriteContinuation(id, false, b[cut:])
		frames.WriteContinuation(id, true, nil)
		frames.WriteDataPadded(id, true, bytes.Repeat([]byte{0, 0, 1, typeHeaders, 0xff}, 9), []byte{0})
	}
	return stream.String()
}

func TestFrames(t *testing.T) {
	many := func(n int, name, value string) [][2]string { return slices.Repeat([][2]string{{name, value}}, n) }
	long := many(size/2000+1, "a", strings.Repeat("x", 2000))
	unfinished := requests(1, many(Most, "a", "")...)
	for what, tc := range map[string]struct {
		stream string
		want   bool
	}{
		"usual":                   {requests(500, [2]string{"te", "trailers"}, [2]string{"trailer", "a,b"}), true},
		"the most":                {requests(30, many(Most-3, "cookie", "a=b")...), true},
		"too many":                {requests(1, many(Most-2, "cookie", "a=b")...), false},
		"too many, and no end":    {unfinished[:len(unfinished)-9-9-47], false},
		"too many trailers":       {requests(1, [2]string{"trailer", strings.Repeat("a,", Most)}), false},
		"too large once":          {requests(1, long...), true},
		"too large twice":         {requests(2, long...), false},
		"Connection once":         {requests(1, [2]string{"connection", "close"}), true},
		"Connection twice":        {requests(2, [2]string{"connection", "close"}), false},
		"TE that is not trailers": {requests(2, [2]string{"te", "gzip"}), false},
		"two TE":                  {requests(2, many(2, "te", "trailers")...), false},
	} {
		if got := passes(t, tc.stream); got != tc.want {
			t.Errorf("%s: passes: %t, want %t", what, got, tc.want)
		}
	}
}

// FuzzFrames: a stream ends only if golang.org/x/net/http2, which net/http contains, finds a reason in it too.
func FuzzFrames(f *testing.F) {
	f.Add(requests(6, [2]string{"a", "b"})[len(preface):], uint8(3))
	f.Fuzz(func(t *testing.T, stream string, n uint8) {
		_, err := io.Copy(io.Discard, NewReader(pieces{strings.NewReader(preface + stream), int(n) + 1}, size))
		if err == nil {
			return
		}
		frames := http2.NewFramer(nil, strings.NewReader(stream))
		frames.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
		for rest := len(stream); rest > 0; {
			f, ferr := frames.ReadFrame()
			if ferr != nil {
				return
			}
			rest -= 9 + int(f.Header().Length)
			if h, ok := f.(*http2.MetaHeadersFrame); ok {
				seen := newFrames(size)
				for _, field := range h.Fields {
					seen.field(field)
				}
				if seen.invalid || seen.count > Most || seen.size > size {
					return
				}
			}
		}
		t.Error(err)
	})
}
