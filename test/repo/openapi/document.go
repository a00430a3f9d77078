// Package openapi generates the reference of the control socket: docs/reference/openapi.json and control-routes.md.
// A test in daemon/node supplies the routes, and test/repo/surface compares the result with a running daemon.
package openapi

import (
	"encoding/json"
	"fmt"
	"net/http"
	"reflect"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"

	"nodenet/api"
	"nodenet/internal/control"
	"nodenet/test/repo/surface/sample"
)

// Route is a row of the daemon's table of routes.
type Route struct {
	control.Route
	Section string
	Access  string // who may use it
}

// The media types of bodies.
const (
	JSON   = "application/json"
	Stream = "application/x-ndjson"
)

const introduction = "The HTTP API of a nodenet node, on the Unix socket /run/nodenet/nodectl.sock. " +
	"The daemon authorizes a request by the user and groups of the calling process. " +
	"Clients must ignore unknown keys in responses. The daemon refuses unknown keys in requests. " +
	"See control-socket.md for access and error codes. `make golden` generates this file."

// Generate returns the OpenAPI document and the Markdown page.
func Generate(t *testing.T, routes []Route) (document, page string) {
	s, bodies := newSchemas(t), sample.Routes()
	doc := &openapi3.T{
		OpenAPI: "3.0.3", // more client generators support it than 3.1
		Info:    &openapi3.Info{Title: "nodenet control socket", Version: "1", Description: introduction},
		Servers: openapi3.Servers{{URL: "http://localhost", Description: "Connect to the Unix socket. The host is ignored."}},
		Paths:   openapi3.NewPaths(),
		// The empty requirement declares that requests carry no credentials.
		Security:   openapi3.SecurityRequirements{{}},
		Components: components(s),
	}
	for _, r := range routes {
		b, ok := bodies[r.Key()]
		if !ok {
			t.Fatalf("%s has two rows, or is not in package sample", r.Key())
		}
		delete(bodies, r.Key())
		if doc.Tags.Get(r.Section) == nil {
			doc.Tags = append(doc.Tags, &openapi3.Tag{Name: r.Section})
		}
		doc.AddOperation(r.Path(), r.Method, operation(s, r, reflect.TypeOf(b.Request), reflect.TypeOf(b.Answer)))
	}
	encoded, err := json.MarshalIndent(doc, "", "  ")
	if err != nil {
		t.Fatal(err)
	}
	return string(encoded) + "\n", markdown(doc, routes)
}

func components(s *schemas) *openapi3.Components {
	failure := openapi3.NewResponse().WithJSONSchemaRef(s.of(reflect.TypeFor[api.Error]())).WithDescription(
		"The request failed. The codes are invalid (400), forbidden (403), not-found (404), exists, read-only and " +
			"differs (409), no-answer and older-node (502), not-ready (503) and exhausted (507). Status 500 has no code.")
	warning := openapi3.Parameter{Schema: openapi3.NewStringSchema().NewRef(),
		Description: "Present if the node reaches no majority of its cluster."}
	return &openapi3.Components{
		Schemas:   s.named,
		Responses: openapi3.ResponseBodies{"Failure": {Value: failure}},
		Headers:   openapi3.Headers{"Warning": {Value: &openapi3.Header{Parameter: warning}}},
	}
}

// operation describes a route. request is nil if it has no body.
func operation(s *schemas, r Route, request, response reflect.Type) *openapi3.Operation {
	op := &openapi3.Operation{OperationID: operationID(r), Summary: r.Purpose, Tags: []string{r.Section},
		Description: fmt.Sprintf("Access: %s.", r.Access), Parameters: parameters(s.t, r)}
	if r.Is(control.Forwarded) {
		op.Description += " Can be forwarded to another node."
	}
	media, result := JSON, "Success."
	switch {
	case r.Is(control.Streamed):
		media, result = Stream, "A stream with one such object on each line. After a failure, the last has the key error."
	case r.Path() == api.PathForward:
		response, result = reflect.TypeFor[json.RawMessage](), "The response of the forwarded route."
	}
	if request != nil {
		schema := s.of(request)
		requireNothing(schema)
		op.RequestBody = &openapi3.RequestBodyRef{Value: &openapi3.RequestBody{Required: true,
			Content: openapi3.Content{JSON: {Schema: schema, Example: exampleBody(s.t, r)}}}}
	}
	success := &openapi3.Response{Description: &result, Content: openapi3.Content{media: {Schema: s.of(response)}}}
	if r.Method != http.MethodGet && !r.Is(control.ReadOnly) && !r.Is(control.OwnWarning) && !r.Is(control.OfWorkloads) {
		success.Headers = openapi3.Headers{api.WarningHeader: {Ref: "#/components/headers/Warning"}}
	}
	op.Responses = openapi3.NewResponses(openapi3.WithName("200", success))
	for _, status := range []string{"4XX", "5XX"} {
		op.Responses.Set(status, &openapi3.ResponseRef{Ref: "#/components/responses/Failure"})
	}
	return op
}

// operationID is derived from the method and the path, so it is as stable as they are: getIngressTrace.
func operationID(r Route) string {
	id := strings.ToLower(r.Method)
	for word := range strings.SplitSeq(strings.TrimPrefix(r.Path(), "/v1/"), "/") {
		id += capitalize(word)
	}
	return id
}

func capitalize(word string) string { return strings.ToUpper(word[:1]) + word[1:] }
