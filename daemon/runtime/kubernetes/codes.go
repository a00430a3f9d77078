package kubernetes

import "nodenet/internal/health"

// The codes of the problems of objects.
var (
	refused        = health.Failure("kubernetes-object-refused")
	notEnforced    = health.Failure("kubernetes-policy-not-enforced")
	notice         = health.Warning("kubernetes-notice")
	addressChanged = health.Warning("kubernetes-address-changed")
)

// eventReasons has the reason of an Event by the code of its problem.
var eventReasons = map[string]string{refused.Name: "Refused", notEnforced.Name: "NotEnforced", notice.Name: "Incomplete",
	addressChanged.Name: "AddressChanged"}

// fixRights is the advice after a request that has failed.
const fixRights = "if a right is missing, run `nodectl kubernetes manifest | kubectl apply -f -`"
