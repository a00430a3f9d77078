package traefik

import (
	"cmp"
	"errors"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"nodenet/spec"
)

// corsOptions are the options of the middleware headers that make Traefik respond to preflight requests.
var corsOptions = []string{"accesscontrolallowcredentials", "accesscontrolallowheaders", "accesscontrolallowmethods",
	"accesscontrolalloworiginlist", "accesscontrolalloworiginlistregex", "accesscontrolexposeheaders",
	"accesscontrolmaxage", "addvaryheader"}

// cors applies the corsOptions of a middleware.
func (q *request) cors(o options) error {
	i := slices.IndexFunc(corsOptions, func(option string) bool {
		value, ok := o[option]
		return ok && value != "false"
	})
	if i < 0 {
		return nil
	}
	if err := q.needsLevel2("option headers." + corsOptions[i]); err != nil {
		return err
	}
	c, err := parseCORS(o)
	if err != nil {
		return err
	}
	return q.addCORS(c)
}

func parseCORS(o options) (spec.CORS, error) {
	credentials, err1 := o.flag("accesscontrolallowcredentials")
	vary, err2 := o.flag("addvaryheader")
	seconds, err := strconv.ParseInt(cmp.Or(o["accesscontrolmaxage"], "0"), 10, 64)
	if err != nil {
		return spec.CORS{}, errors.New("option accesscontrolmaxage: write a number")
	}
	const year = 365 * 24 * 60 * 60 // browsers stop at a day
	return spec.CORS{
		Origins:       list(o["accesscontrolalloworiginlist"]),
		OriginRegexps: list(o["accesscontrolalloworiginlistregex"]),
		Methods:       list(o["accesscontrolallowmethods"]),
		Headers:       list(o["accesscontrolallowheaders"]),
		Expose:        list(o["accesscontrolexposeheaders"]),
		Credentials:   credentials,
		MaxAge:        spec.Duration(time.Duration(min(max(seconds, 0), year)) * time.Second),
		Vary:          vary,
	}, cmp.Or(err1, err2)
}

// addCORS gives the route the CORS settings of one middleware. In Traefik the first such middleware responds to
// preflight requests alone, so a union of two would allow more.
func (q *request) addCORS(c spec.CORS) error {
	if !c.Enabled() {
		return nil
	}
	if first := q.route.CORS; first.Enabled() {
		onlyVary := reflect.DeepEqual(c, spec.CORS{Vary: true})
		c.AfterLogin = first.AfterLogin
		if !onlyVary && !reflect.DeepEqual(c, first) {
			return errors.New("the router has CORS options already, and Traefik ignores later ones in preflight " +
				"responses: put them into one middleware")
		}
		q.route.CORS.Vary = first.Vary || c.Vary
		return nil
	}
	if slices.ContainsFunc(q.route.ResponseHeaders, overridesCORS) {
		return errors.New("an earlier middleware replaces its CORS headers: put them into one middleware")
	}
	c.AfterLogin = c.AfterLogin || len(q.route.Users) > 0 || q.route.Authenticated()
	q.route.CORS = c
	return nil
}

func overridesCORS(h spec.Header) bool {
	return slices.Contains([]string{"access-control-allow-origin", "access-control-allow-credentials",
		"access-control-expose-headers"}, strings.ToLower(h.Name))
}
