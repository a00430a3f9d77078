package traefik

import "fmt"

// needsLevel2 refuses something that release 0.2.0 did not serve, unless the mapping has opted in. Otherwise an upgrade
// would open routers. what is a noun phrase, such as "a regular expression".
func (t *translation) needsLevel2(what string) error {
	if t.mapping.Level >= 2 {
		return nil
	}
	return fmt.Errorf("%s needs `level 2` in traefik_labels: add it to serve this router", what)
}
