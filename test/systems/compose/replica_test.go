package compose

import (
	"slices"
	"strings"
)

const blogHost = "blog.home.arpa"

// blog has one replica of each service, and none has a health check. The shop's web server has the rest of the host
// name, and would respond to requests that fall through.
const blog = `name: blog
services:
  own:
    image: shop-api:1
    hostname: blog
    labels:
      nodenet.io/service: blog:8080
      nodenet.io/ingress: ` + blogHost + `/own
  traefik:
    image: shop-api:1
    hostname: blog
    labels:
      traefik.enable: "true"
      traefik.http.routers.blog.rule: Host("` + blogHost + `") && PathPrefix("/traefik")
      traefik.http.routers.blog.middlewares: strip
      traefik.http.middlewares.strip.stripprefix.prefixes: /traefik
      traefik.http.services.old.loadbalancer.server.port: "8080"
networks:
  default: {name: shop, external: true}
`

// oneReplica replaces the only containers of two routes from labels, while requests enter at all servers.
func (p *shop) oneReplica() {
	srv, paths := p.lan.Servers[1], []string{"/own", "/traefik"}
	srv.Run("mkdir blog; cat >blog/compose.yaml <<'END'\n" + blog + "END\ncd blog; docker compose up -d")
	srv.Run("nodectl ingress add '*.home.arpa' web.shop")
	for _, at := range p.lan.Servers {
		for _, path := range paths {
			at.Until("curl -fsSk --resolve " + blogHost + ":443:" + at.Addr + " https://" + blogHost + path + " | grep 'on blog'")
		}
	}
	l := p.startLoad(addresses(p.lan.Servers), blogHost, paths...)
	defer l.stop()
	for l.count() < *requests {
		srv.Run("cd blog; docker compose up -d --force-recreate")
		p.await(l, 20)
	}
	p.wantNoFailure("One replica", l)
	if i := slices.IndexFunc(l.answers, func(a string) bool { return !strings.HasSuffix(a, "on blog") }); i >= 0 {
		p.s.T().Errorf("a request fell through to the shop: %s", l.answers[i])
	}
	srv.Run("cd blog; docker compose down; nodectl ingress rm '*.home.arpa'")
}
