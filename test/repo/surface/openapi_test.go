package surface

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3filter"
	"github.com/getkin/kin-openapi/routers"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
	"nodenet/test/repo/openapi"
	"nodenet/test/repo/surface/sample"
)

// description is openapi.json with closed objects: clients must ignore unknown keys, but tests must notice them.
type description struct{ *openapi3.T }

func loadDescription(t *testing.T) description {
	doc, err := openapi3.NewLoader().LoadFromFile(filepath.Join(root, "docs/reference/openapi.json"))
	must(t, err)
	must(t, doc.Validate(t.Context()))
	for name, s := range doc.Components.Schemas {
		if s.Value.AdditionalProperties.Has != nil {
			t.Errorf("schema %s sets additionalProperties: clients must tolerate new keys", name)
		}
		if s.Value.Type.Is(openapi3.TypeObject) {
			s.Value.WithoutAdditionalProperties()
		}
	}
	return description{doc}
}

func (d description) operation(route string) *openapi3.Operation {
	method, path, _ := strings.Cut(route, " ")
	return d.Paths.Value(path).GetOperation(method)
}

// validateResponse checks each line of a body, so that it covers streams.
func (d description) validateResponse(route string, status int, media, body string) error {
	response := d.operation(route).Responses.Status(status)
	if response == nil {
		return fmt.Errorf("undocumented status %d", status)
	}
	content := response.Value.Content[media]
	if content == nil {
		return fmt.Errorf("undocumented content type %q", media)
	}
	for line := range strings.SplitSeq(strings.TrimSpace(body), "\n") {
		var value any
		if err := json.Unmarshal([]byte(line), &value); err != nil {
			return err
		}
		if err := content.Schema.Value.VisitJSON(value, openapi3.VisitAsResponse()); err != nil {
			return err
		}
	}
	return nil
}

// A conformance sends requests of the form "METHOD TARGET [BODY]" to node1.
type conformance struct {
	*scenario.Scenario
	doc       description
	succeeded map[string]bool // by route
}

func parseRequest(line string) (r *http.Request, route, body string) {
	method, rest, _ := strings.Cut(line, " ")
	target, body, _ := strings.Cut(rest, " ")
	r = httptest.NewRequest(method, target, strings.NewReader(body))
	r.Header.Set("Content-Type", openapi.JSON)
	return r, method + " " + r.URL.Path, body
}

// send validates the response, whatever its status.
func (c *conformance) send(line string) (status int, response string) {
	r, route, body := parseRequest(line)
	resp, response, err := call(c.T().Context(), c.Scenario, r.Method+" "+r.RequestURI, body)
	must(c.T(), err)
	if err := c.doc.validateResponse(route, resp.StatusCode, resp.Header.Get("Content-Type"), response); err != nil {
		c.T().Errorf("%s: the response does not match its schema: %v", line, err)
	}
	return resp.StatusCode, response
}

// succeed also validates the requests, and returns the last response.
func (c *conformance) succeed(lines ...string) (response string) {
	t := c.T()
	for _, line := range lines {
		r, route, _ := parseRequest(line)
		op := c.doc.operation(route)
		if err := openapi3filter.ValidateRequest(t.Context(), &openapi3filter.RequestValidationInput{Request: r,
			Route:   &routers.Route{Spec: c.doc.T, PathItem: c.doc.Paths.Value(r.URL.Path), Operation: op},
			Options: &openapi3filter.Options{AuthenticationFunc: openapi3filter.NoopAuthenticationFunc},
		}); err != nil {
			t.Errorf("%s: %v", line, err)
		}
		var status int
		if status, response = c.send(line); status != http.StatusOK {
			t.Errorf("%s: status %d: %s", line, status, response)
		}
		c.succeeded[route] = true
		if r.Method == http.MethodGet {
			c.omitEachParameter(route, r.URL)
		}
	}
	return response
}

// omitEachParameter checks that optional parameters are optional, and validates the errors for the others.
func (c *conformance) omitEachParameter(route string, u *url.URL) {
	for name := range u.Query() {
		p := c.doc.operation(route).Parameters.GetByInAndName(openapi3.ParameterInQuery, name)
		if p == nil {
			c.T().Fatalf("%s: undocumented parameter %s", route, name)
		}
		query := u.Query()
		query.Del(name)
		if status, _ := c.send(route + "?" + query.Encode()); !p.Required && status != http.StatusOK {
			c.T().Errorf("%s without the optional %s: status %d", route, name, status)
		}
	}
}

// getAll reads the routes without required parameters.
func (c *conformance) getAll() {
	required := func(p *openapi3.ParameterRef) bool { return p.Value.Required }
	for path, item := range c.doc.Paths.Map() {
		if item.Get != nil && !slices.ContainsFunc(item.Get.Parameters, required) {
			c.succeed("GET " + path)
		}
	}
}

// refusals has requests by the status of their errors.
var refusals = map[int]string{
	http.StatusBadRequest:         `POST /v1/secret/rotate {"unknownKey":1}`,
	http.StatusForbidden:          `GET /v1/forward?node=node2&path=/v1/export`,
	http.StatusNotFound:           `DELETE /v1/services?key=missing.default`,
	http.StatusConflict:           `DELETE /v1/networks?key=pods`,
	http.StatusServiceUnavailable: `POST /v1/dns/wait {"name":"missing.invalid","timeout":"1ms"}`,
}

// TestOpenAPI validates a successful request and its response for every route, and some errors.
func TestOpenAPI(t *testing.T) {
	s := scenario.Up(t, lab.Options{Nodes: 3, Nodefile: nodefile})
	c, examples := &conformance{s, loadDescription(t), map[string]bool{}}, openapi.Examples()
	c.succeed("POST /v1/ingress/ca {}")
	c.getAll() // empty lists may be null
	serveEmptyPodman(s)
	s.Netns("web")
	c.succeed(examples["create"]...)
	s.Existing("web").Serve(80)
	runPythonExample(s)
	c.succeed(examples["read"]...)
	c.getAll()
	for want, line := range refusals {
		if status, response := c.send(line); status != want {
			t.Errorf("%s: status %d, want %d: %s", line, status, want, response)
		}
	}
	_, failedStream := c.send("GET /v1/wait?timeout=100ms&revision=999999999")
	s.Want(failedStream, `"done":false.*"error":`)
	c.succeed("DELETE /v1/token?key=" + s.Match(c.succeed("POST /v1/token {}"), `"id":"(\w+)"`))
	c.succeed(examples["remove"]...)
	for route := range sample.Routes() {
		if !c.succeeded[route] {
			t.Errorf("%s had no successful request: add one to test/repo/openapi/examples.txt", route)
		}
	}
}

// serveEmptyPodman gives node1 a runtime without containers, for the routes that need one.
func serveEmptyPodman(s *scenario.Scenario) {
	l, err := net.Listen("unix", filepath.Join(filepath.Dir(s.Lab.Node(1).Socket), "podman.sock"))
	must(s.T(), err)
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/events") {
			<-r.Context().Done()
		}
		_, _ = fmt.Fprint(w, "[]")
	})}
	go func() { _ = server.Serve(l) }()
	s.T().Cleanup(func() { server.Close() })
}

// runPythonExample runs the manual's program, and sends a request through its ingress route.
func runPythonExample(s *scenario.Scenario) {
	page, err := os.ReadFile(filepath.Join(root, "docs/reference/control-socket.md"))
	must(s.T(), err)
	program := s.Match(string(page), "(?s)^```python\n(.*?)^```")
	s.File("route.py", program)
	s.Want(s.Run("node1", "python3 route.py"), `^shop.example.com has 2 ready backends$`)
	s.Until("node1", "curl -sSfk https://shop.example.com --resolve shop.example.com:443:"+s.Lab.Node(1).Addr.String(), `web`)

	s.File("invalid.py", strings.ReplaceAll(program, "shop.example.com", "no host"))
	s.Want(s.Fail("node1", "python3 invalid.py"), `^400: ingress no host`)
}

// TestOpenAPIHasAllKeys covers the keys that a lab leaves empty.
func TestOpenAPIHasAllKeys(t *testing.T) {
	doc := loadDescription(t)
	for route, r := range sample.Routes() {
		for media := range doc.operation(route).Responses.Status(http.StatusOK).Value.Content {
			if err := doc.validateResponse(route, http.StatusOK, media, string(marshal(t, r.Answer))); err != nil {
				t.Errorf("%s: %v", route, err)
			}
		}
	}
}

// The numbers are those of Podman's bug reports about differences between its API and its description.
func TestOpenAPINoticesDifferences(t *testing.T) {
	doc := loadDescription(t)
	for _, c := range []struct{ name, route, media, body, want string }{
		{"undocumented key", "GET /v1/names", openapi.JSON, `[{"colour":"blue"}]`, `"colour" is unsupported`},
		{"list for an object, 23741", "GET /v1/status", openapi.JSON, `[]`, "must be an object"},
		{"missing key, 8577", "POST /v1/confirm", openapi.JSON, `{}`, `"operations" is missing`},
		{"undocumented stream, 12927", "POST /v1/leave", openapi.Stream, "{}\n{}", "content type"},
		{"later line of a stream", "GET /v1/wait", openapi.Stream, `{"done":false,"revision":1}` + "\nnull", "not nullable"},
	} {
		if err := doc.validateResponse(c.route, http.StatusOK, c.media, c.body); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: got %v, want %q", c.name, err, c.want)
		}
	}
}
