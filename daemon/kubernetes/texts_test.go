package kubernetes

// Annotations and their prefixes, as users write them.
const (
	nginx                  = "nginx.ingress.kubernetes.io/"
	traefik                = "traefik.ingress.kubernetes.io/"
	kong                   = "konghq.com/"
	annotationClass        = "kubernetes.io/ingress.class"
	annotationDefaultClass = "ingressclass.kubernetes.io/is-default-class"
)

// Parts of the problems of Ingresses, as users read them.
const (
	textClosedBefore    = "is closed, because nodenet does not support its annotation "
	whyLogin            = "nodenet cannot apply its login"
	orOldController     = "keep the old controller for this Ingress, behind a LoadBalancer"
	fixRateLimit        = "route to the Service with `nodectl ingress add` and --rate-limit, or " + orOldController
	fixProtection       = "move the protection to a route of `nodectl ingress add`, or " + orOldController
	adviceOnCertificate = "A route of nodenet has a certificate of the cluster's CA, not that of the Secret: " +
		"add --certificate acme, or copy the Secret to files on every node and add --certificate 'FILE KEYFILE'"
)
