package labs

import (
	"testing"

	"nodenet/internal/lab"
	"nodenet/test/harness/scenario"
)

func TestLab26Ingress(t *testing.T) {
	s := scenario.New(t)
	s.Page("docs/labs/26-ingress.md", "Lab 26: ingress, one reverse proxy for all web services")
	s.Varies("curl .*//photos", `^photos([12]) saw`)
	s.Say(`
		The ingress exercise of Kubernetes courses: /tomcat routes to one service, /httpd to another one, a host name to a
		third, and everything else to a default backend. It needs an ingress controller there. Here every node is one.`)
	s.Up(lab.Options{Name: "lab26", Nodes: 3, Nodefile: pinned})
	s.Say("A service for each. The labels declare it, and for the photos also the route:")
	for i, name := range []string{"tomcat", "httpd", "welcome"} {
		s.Workload(i+1, name, "--label nodenet.io/service="+name+":8080").Serve(8080)
	}
	photos := "--label nodenet.io/service=photos:8080 --label nodenet.io/ingress=photos.example.com"
	photos1, photos2 := s.Workload(1, "photos1", photos), s.Workload(2, "photos2", photos)
	first := photos1.Serve(8080)
	photos2.Serve(8080)
	s.Until("node1", "nodectl service ls", `^tomcat\..* 1/1$`, `^httpd\..* 1/1$`, `^welcome\..* 1/1$`)
	s.Run("node1", "nodectl ingress add /tomcat tomcat --strip-prefix")
	s.Run("node1", "nodectl ingress add /httpd httpd --strip-prefix")
	s.Run("node1", "nodectl ingress add / welcome")
	s.Until("node3", "nodectl ingress ls", `^/ +welcome\.default +1/1`, `^photos\.example\.com +photos\.default +2/2 +label`)
	s.Want(s.Run("node3", "nodectl ingress ls"), `^/httpd +httpd\.default +1/1 +command`)

	s.Say("From a host behind the router, by the address of any node:")
	s.Until("outside", curl+"http://192.168.1.13/tomcat/", `^tomcat saw `)
	s.Want(s.Run("outside", curl+"http://192.168.1.13/tomcat/"), `^tomcat saw `)
	s.Want(s.Run("outside", curl+"http://192.168.1.13/httpd/index.html"), `^httpd saw `)
	s.Want(s.Run("outside", curl+"http://192.168.1.13/"), `^welcome saw `)
	s.Say("Clients of a host name are redirected to HTTPS:")
	s.Want(s.Run("outside", curl+"-o /dev/null -w %{http_code}:%{redirect_url} --resolve photos.example.com:80:192.168.1.13 http://photos.example.com/"),
		`^308:https://photos\.example\.com/$`)
	s.Say("The cluster's CA has signed the certificate. A client that trusts this CA accepts it from every node:")
	s.Shell("node2", "nodectl ingress ca > ca.pem")
	for _, node := range []string{"192.168.1.11", "192.168.1.12", "192.168.1.13"} {
		s.Want(s.Run("outside", curl+"--cacert ca.pem --resolve photos.example.com:443:"+node+" https://photos.example.com/"), `^photos[12] saw `)
	}
	s.Want(s.Run("outside", curl+"--cacert ca.pem https://192.168.1.12/tomcat/"), `^tomcat saw `)
	s.Say("The trace shows which route a request matches:")
	s.Want(s.Run("node3", "nodectl ingress trace https://photos.example.com/2026/"), `^route +photos\.example\.com: the host name matches$`, `^backend +10\.244\.`)

	s.Say("One of the two backends dies. No check has noticed it yet, and no request fails:")
	first.Kill()
	for range 5 {
		s.Want(s.Run("outside", curl+"--cacert ca.pem --resolve photos.example.com:443:192.168.1.13 https://photos.example.com/"), `^photos2 saw `)
	}
	s.Say("A route from labels ends with its last workload. That may be back soon, so requests are held for 30 seconds:")
	for _, route := range []string{"/tomcat", "/httpd", "/"} {
		s.Run("node2", "nodectl ingress rm "+route)
	}
	photos1.Detach()
	photos2.Detach()
	const trace = "nodectl ingress trace https://photos.example.com/"
	s.Until("node3", "sh -c '"+trace+"; true'", "requests are held")
	s.Want(s.Fail("node3", trace), "requests are held")
}
