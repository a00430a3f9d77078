package openapi

import (
	"cmp"
	"encoding"
	"encoding/json"
	"net/netip"
	"reflect"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"

	"nodenet/spec"
)

const schemaPath = "#/components/schemas/"

// timeOrEmpty stands for a spec.Time that is sent even if it is zero. Clients could not parse "" as a date-time.
type timeOrEmpty spec.Time

// encoded has the types with their own JSON or text encoding.
var encoded = map[reflect.Type]struct {
	name        string
	schema      *openapi3.Schema
	description string
}{
	reflect.TypeFor[netip.Addr]():      {"IPAddress", text(), "An IPv4 or IPv6 address, or empty."},
	reflect.TypeFor[netip.Prefix]():    {"IPPrefix", text(), "ADDRESS/LENGTH, or empty."},
	reflect.TypeFor[netip.AddrPort]():  {"IPAddressPort", text(), "ADDRESS:PORT, [ADDRESS]:PORT for IPv6, or empty."},
	reflect.TypeFor[spec.Duration]():   {"Duration", text(), "Numbers with the units h, m, s, ms, µs or ns: 1h30m."},
	reflect.TypeFor[spec.Time]():       {"Time", openapi3.NewDateTimeSchema(), "A time in RFC 3339."},
	reflect.TypeFor[timeOrEmpty]():     {"TimeOrEmpty", text(), "A time in RFC 3339, or empty."},
	reflect.TypeFor[[]byte]():          {"Bytes", openapi3.NewBytesSchema().WithNullable(), "Bytes in base64."},
	reflect.TypeFor[json.RawMessage](): {"AnyValue", openapi3.NewSchema(), "Any JSON value."},
}

// schemas derives schemas from Go types, by the rules of encoding/json.
type schemas struct {
	t     *testing.T
	named openapi3.Schemas
	types map[string]reflect.Type // of the named structs
}

func newSchemas(t *testing.T) *schemas {
	return &schemas{t, openapi3.Schemas{}, map[string]reflect.Type{}}
}

func (s *schemas) of(t reflect.Type) *openapi3.SchemaRef {
	if e, ok := encoded[t]; ok {
		schema := *e.schema
		schema.Description = e.description
		s.named[e.name] = schema.NewRef()
		return openapi3.NewSchemaRef(schemaPath+e.name, &schema)
	}
	switch reflect.New(t).Interface().(type) {
	case json.Marshaler, encoding.TextMarshaler:
		s.t.Fatalf("%s has its own encoding: describe it in test/repo/openapi/schemas.go", t)
	}
	var schema *openapi3.Schema
	switch t.Kind() {
	case reflect.Struct:
		return s.object(t)
	case reflect.Slice:
		schema = openapi3.NewArraySchema().WithNullable()
		schema.Items = s.of(t.Elem())
	case reflect.Map:
		schema = openapi3.NewObjectSchema().WithNullable()
		schema.AdditionalProperties.Schema = s.of(t.Elem())
	case reflect.String:
		schema = text()
	case reflect.Bool:
		schema = boolean()
	case reflect.Int, reflect.Int32, reflect.Int64:
		schema = openapi3.NewInt64Schema()
	case reflect.Uint8, reflect.Uint16, reflect.Uint32:
		schema = unsigned().WithMax(float64(uint64(1)<<t.Bits() - 1))
	case reflect.Uint64:
		schema = unsigned().WithFormat("uint64")
	case reflect.Float64:
		schema = openapi3.NewFloat64Schema().WithFormat("double")
	default:
		s.t.Fatalf("%s has no schema: add its kind in test/repo/openapi/schemas.go", t)
	}
	return schema.NewRef()
}

// object names a schema after its struct. Those of package spec end in Spec, because api has some of the same names.
func (s *schemas) object(t reflect.Type) *openapi3.SchemaRef {
	name := capitalize(t.Name())
	if t.PkgPath() == "nodenet/spec" {
		name += "Spec"
	}
	if s.named[name] == nil {
		schema := openapi3.NewObjectSchema()
		s.named[name], s.types[name] = schema.NewRef(), t
		s.addFields(schema, t)
	} else if s.types[name] != t {
		s.t.Fatalf("%s: another type has the schema name %s", t, name)
	}
	return openapi3.NewSchemaRef(schemaPath+name, s.named[name].Value)
}

func (s *schemas) addFields(to *openapi3.Schema, t reflect.Type) {
	var embedded []reflect.Type
	for f := range t.Fields() {
		tag, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		key := cmp.Or(tag, f.Name)
		switch {
		case tag == "-":
		case f.Anonymous && tag == "":
			embedded = append(embedded, f.Type)
		case !f.IsExported() || to.Properties[key] != nil:
		case strings.Contains(options, "omit"):
			to.Properties[key] = s.optional(f.Type)
		default:
			if f.Type == reflect.TypeFor[spec.Time]() {
				f.Type = reflect.TypeFor[timeOrEmpty]()
			}
			to.Properties[key], to.Required = s.of(f.Type), append(to.Required, key)
		}
	}
	for _, e := range embedded { // last, because outer keys hide theirs
		s.addFields(to, e)
	}
}

// optional is for a field that is omitted instead of being null.
func (s *schemas) optional(t reflect.Type) *openapi3.SchemaRef {
	if t.Kind() == reflect.Pointer {
		return s.of(t.Elem())
	}
	schema := s.of(t)
	if schema.Ref == "" {
		schema.Value.Nullable = false
	}
	return schema
}

// requireNothing is for the schemas of a request. The daemon fills in defaults, so Go's tags do not show what it needs.
func requireNothing(s *openapi3.SchemaRef) {
	if s == nil {
		return
	}
	s.Value.Required = nil
	requireNothing(s.Value.Items)
	requireNothing(s.Value.AdditionalProperties.Schema)
	for _, p := range s.Value.Properties {
		requireNothing(p)
	}
}
