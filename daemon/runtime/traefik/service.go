package traefik

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"nodenet/internal/state"
	"nodenet/spec"
	"nodenet/spec/word"
)

// service is a service of Traefik.
type service struct {
	*object
	rules     []string // the hosts and paths of its routers
	port      uint16
	https     bool
	sticky    bool
	transport string
	check     options // by the labels of nodenet's check, without their prefix
	level2    string  // what it has that needs that level
}

// service returns the one that a router refers to, or nil.
func (t *translation) service(protocol, name string) *service {
	obj := t.find(protocol, services, name)
	if obj == nil {
		return nil
	}
	if t.services[obj] == nil {
		s := &service{object: obj, check: options{}}
		s.err = cmp.Or(s.err, s.readOptions(), s.findPort())
		s.fitTimeout()
		s.err = cmp.Or(s.err, s.validate())
		if s.err == nil && s.level2 != "" {
			s.err = t.needsLevel2(s.level2)
		}
		t.services[obj] = s
	}
	return t.services[obj]
}

// checkOptions are the options of a health check, with the directives of nodenet's.
var checkOptions = map[string]string{"path": "path", "port": "port", "hostname": "host", "interval": "interval",
	"timeout": "timeout"}

// defaultValues are those of options that mean the same as no label. nodenet's check takes a redirect for a success.
var defaultValues = map[string][]string{
	"server.scheme": {""}, "server.weight": {"1"}, "strategy": {"", "wrr"}, "passhostheader": {"1", "t", "T"},
	"healthcheck.interval": {"0", "0s"}, "healthcheck.timeout": {"0", "0s"}, "healthcheck.port": {"0"},
	"healthcheck.scheme": {""}, "healthcheck.method": {"", "GET"}, "healthcheck.mode": {"", "http"},
	"healthcheck.status": {"0"}, "healthcheck.hostname": {""}, "healthcheck.followredirects": {"true", "false"},
}

func (s *service) readOptions() (err error) {
	for _, option := range s.options.sorted() {
		value := s.options[option]
		rest, _ := strings.CutPrefix(option, "loadbalancer.")
		check, isCheck := strings.CutPrefix(rest, "healthcheck.")
		switch {
		case rest == option:
			err = unsupported(option)
		case slices.Contains(defaultValues[rest], value):
			s.level2 = "option " + option
		case rest == "server.port":
			s.port, err = word.Port(value)
		case rest == "server.scheme":
			_, err = word.OneOf("http", "https", "h2c")(value) // the ingress uses h2c for gRPC by itself
			s.https = value == "https"
		case rest == "serverstransport":
			s.transport = value
		case rest == "sticky", rest == "sticky.cookie":
			s.sticky, err = parseBool(option, cmp.Or(value, "true"))
		case strings.HasPrefix(rest, "sticky.cookie."):
			s.sticky = true
		case rest == "passhostheader" && strings.EqualFold(value, "true"):
		case rest == "responseforwarding.flushinterval": // the ingress never buffers a response
		case isCheck && checkOptions[check] != "":
			if _, bad := strconv.Atoi(value); bad == nil && (check == "interval" || check == "timeout") {
				value += "s"
			}
			s.check[checkOptions[check]] = value
		case isCheck && check == "scheme" && value == cmp.Or(s.options["loadbalancer.server.scheme"], "http"):
		default:
			err = unsupported(option)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Traefik's defaults for a health check.
const (
	checkInterval = "30s"
	checkTimeout  = "5s"
)

// fitTimeout shortens the timeout of the health check to its interval. Only Traefik allows a longer one.
func (s *service) fitTimeout() {
	interval, err1 := time.ParseDuration(cmp.Or(s.check["interval"], checkInterval))
	timeout, err2 := time.ParseDuration(cmp.Or(s.check["timeout"], checkTimeout))
	if s.check["path"] != "" && err1 == nil && err2 == nil && timeout > interval { // validate reports the errors
		s.check["timeout"] = interval.String()
		s.level2 = "a health check whose timeout is longer than its interval"
	}
}

// findPort takes the lowest exposed port if no label has one, as Traefik does.
func (s *service) findPort() error {
	if s.port != 0 {
		return nil
	}
	for _, c := range attached(s.containers) {
		if len(c.Ports) == 0 || s.port != 0 && s.port != slices.Min(c.Ports) {
			return fmt.Errorf("container %s exposes no port, or another than its replicas: add the label "+
				"traefik.%s.services.%s.loadbalancer.server.port", c.Name, s.protocol, s.name)
		}
		s.port = slices.Min(c.Ports)
	}
	return nil
}

// validate finds errors in the health check. In a label, one would drop all services of the container.
func (s *service) validate() error {
	declared, labels := spec.Service{Name: "service", Namespace: spec.DefaultNamespace, Selector: map[string]string{"a": "b"}},
		s.settings()
	if s.port == 0 {
		return nil
	}
	for label, setting := range spec.Labels(state.LabelService, spec.ServiceSettings) {
		if text, ok := labels[label]; ok {
			if err := setting.SetText(&declared, text); err != nil {
				return fmt.Errorf("healthcheck %s %w", setting.Name, err)
			}
		}
	}
	return declared.Validate()
}

// settings returns nodenet's labels for the service, without their suffix. Only the ingress uses it, so it has no VIP.
func (s *service) settings() map[string]string {
	labels := map[string]string{state.LabelService + "-vip": "none", state.LabelService + "-port": fmt.Sprint(s.port)}
	if s.check["path"] == "" {
		return labels
	}
	labels[state.LabelService+"-check"] = map[bool]string{false: "http", true: "https"}[s.https]
	labels[state.LabelService+"-check-timeout"] = checkTimeout
	labels[state.LabelService+"-check-interval"] = checkInterval
	for directive, value := range s.check {
		labels[state.LabelService+"-check-"+directive] = value
	}
	return labels
}

// ownName returns the name of the service in nodenet. Traefik's names are local to a host, and nodenet's are not. So it
// ends in a hash of what it serves: replicas on several nodes share a service, but two projects that call theirs "web"
// do not. It also hides no container's name in DNS.
func (s *service) ownName() string {
	sum := sha256.Sum256(fmt.Append(nil, s.name, s.port, unique(s.rules)))
	name := word.AsLabel(s.name)
	return word.AsLabel(fmt.Sprintf("%s-%x", name[:min(len(name), 50)], sum[:3]))
}

// fullName returns NAME.NAMESPACE; false: no container of the service is attached.
func (s *service) fullName() (string, bool) {
	for _, c := range s.containers {
		if n, ok := c.network(); ok {
			return s.ownName() + "." + n.Namespace, true
		}
	}
	return "", false
}

// configure gives a request's route the service, and the settings that Traefik has on a service.
func (s *service) configure(q *request) error {
	if s.err != nil {
		return s.err
	}
	q.route.Service, _ = s.fullName()
	q.route.Sticky = q.route.Sticky || s.sticky
	q.route.BackendTLS = q.route.BackendTLS || s.https
	m := q.mapping.Find(spec.TraefikTransport, cmp.Or(s.transport, "default"))
	if m == nil && s.transport != "" {
		return errors.New(notMapped(spec.TraefikTransport, s.transport))
	}
	if s.protocol != "http" {
		return nil
	}
	err := q.mapped(m)
	if !q.route.BackendTLS {
		q.route.BackendName, q.route.BackendCA, q.route.BackendInsecure = "", "", false
	}
	return err
}

func notMapped(kind, name string) string {
	return fmt.Sprintf("%s %s is not mapped: add `%[1]s %[2]s { SETTINGS }` to traefik_labels", kind, word.Shown(name))
}
