package traefik

import (
	"cmp"
	"errors"
	"net/http"
	"slices"
	"strconv"
	"strings"
)

// valueHeaders are the options whose value is that of a response header.
var valueHeaders = map[string]string{
	"contentsecuritypolicy":           "Content-Security-Policy",
	"contentsecuritypolicyreportonly": "Content-Security-Policy-Report-Only",
	"custombrowserxssvalue":           "X-Xss-Protection",
	"customframeoptionsvalue":         "X-Frame-Options",
	"featurepolicy":                   "Feature-Policy",
	"permissionspolicy":               "Permissions-Policy",
	"publickey":                       "Public-Key-Pins",
	"referrerpolicy":                  "Referrer-Policy",
}

// flagHeaders are the options that turn on a response header.
var flagHeaders = map[string][]string{
	"browserxssfilter":   {"X-Xss-Protection", "1; mode=block"},
	"contenttypenosniff": {"X-Content-Type-Options", "nosniff"},
	"framedeny":          {"X-Frame-Options", "DENY"},
}

// otherHeaderOptions qualify other options, or name headers of a proxy in front, for which a node has trusted_proxy.
var otherHeaderOptions = []string{"stsseconds", "stsincludesubdomains", "stspreload", "forcestsheader", "sslredirect",
	"ssltemporaryredirect", "sslhost", "sslforcehost", "hostsproxyheaders"}

// headers applies the middleware of that name.
func (q *request) headers(o options) error {
	if err := q.cors(o); err != nil {
		return err
	}
	// The first value of a response header counts. In Traefik a custom header replaces that of another option.
	var values, flags, custom [][]string
	for _, option := range o.sorted() {
		group, name, _ := strings.Cut(option, ".")
		header := append([]string{http.CanonicalHeaderKey(name)}, strings.Fields(o[option])...)
		on, err := o.flag(option)
		switch {
		case group == "customrequestheaders":
			if err := q.set("request_header", header...); err != nil {
				return err
			}
		case group == "customresponseheaders":
			custom = append(custom, header)
		case valueHeaders[option] != "":
			if header[0] = valueHeaders[option]; len(header) > 1 {
				values = append(values, header)
			}
		case flagHeaders[option] != nil && err != nil:
			return err
		case flagHeaders[option] != nil && on:
			flags = append(flags, flagHeaders[option])
		case o[option] == "false", group == "sslproxyheaders", slices.Contains(otherHeaderOptions, option):
		case slices.Contains(corsOptions, option):
		default:
			return unsupported("headers." + option)
		}
	}
	sts, err := strictTransport(o)
	for _, header := range slices.Concat(custom, sts, values, flags) {
		err = cmp.Or(err, q.set("response_header", header...))
	}
	return cmp.Or(err, q.sslRedirect(o))
}

func strictTransport(o options) ([][]string, error) {
	seconds, err := strconv.ParseUint(cmp.Or(o["stsseconds"], "0"), 10, 63)
	if err != nil {
		return nil, errors.New("option stsseconds: write a number")
	}
	value := "max-age=" + strconv.FormatUint(seconds, 10)
	subdomains, err1 := o.flag("stsincludesubdomains")
	if subdomains {
		value += "; includeSubDomains"
	}
	preload, err2 := o.flag("stspreload")
	if preload {
		value += "; preload"
	}
	if err := cmp.Or(err1, err2); err != nil || seconds == 0 {
		return nil, err
	}
	return [][]string{{"Strict-Transport-Security", value}}, nil
}

// sslRedirect applies the options of Traefik 2 that redirect to HTTPS.
func (q *request) sslRedirect(o options) error {
	redirect, err1 := o.flag("sslredirect")
	temporary, err2 := o.flag("ssltemporaryredirect")
	force, err3 := o.flag("sslforcehost")
	if force && o["sslhost"] != "" && !strings.EqualFold(o["sslhost"], q.host) {
		return unsupported("headers.sslforcehost")
	}
	q.upgraded = !q.tls && (redirect || temporary)
	return cmp.Or(err1, err2, err3)
}
