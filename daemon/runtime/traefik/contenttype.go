package traefik

// contentType accepts the middleware that turns the detection of content types off, which the ingress never does.
// Compose files use it as a middleware without effect.
func (q *request) contentType(o options) error {
	detect, err := o.flag("autodetect")
	if _, given := o["autodetect"]; detect || !given {
		return unsupported("contenttype")
	}
	if err != nil {
		return err
	}
	return q.needsLevel2("option contenttype.autodetect")
}
