package mirror

import "nodenet/internal/health"

// The codes of the problems of objects.
var (
	Refused        = health.Failure("kubernetes-object-refused")
	NotEnforced    = health.Failure("kubernetes-policy-not-enforced")
	Notice         = health.Warning("kubernetes-notice")
	AddressChanged = health.Warning("kubernetes-address-changed")
)

// eventReasons has the reason of an Event by the code of its problem.
var eventReasons = map[string]string{Refused.Name: "Refused", NotEnforced.Name: "NotEnforced", Notice.Name: "Incomplete",
	AddressChanged.Name: "AddressChanged"}

// FixRights is the advice after a request that has failed.
const FixRights = "if a right is missing, run `nodectl kubernetes manifest | kubectl apply -f -`"
