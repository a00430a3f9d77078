package cni

import (
	"os"
	"strings"

	"github.com/containernetworking/cni/pkg/types"
	"github.com/containernetworking/cni/pkg/utils"

	"nodenet/spec"
	"nodenet/spec/word"
)

// The verbs.
const (
	cmdAdd     = "ADD"
	cmdDel     = "DEL"
	cmdCheck   = "CHECK"
	cmdGC      = "GC"
	cmdStatus  = "STATUS"
	cmdVersion = "VERSION"
)

// invocation has the variables of the environment, validated for the verb.
type invocation struct {
	command     string
	containerID string
	netns       string
	ifName      string
	args        map[string]string // CNI_ARGS
}

// endpointID returns the ID of the interface that the call is about.
func (v *invocation) endpointID() string { return v.containerID + "/" + v.ifName }

// readEnv reads and checks the variables (CNI specification, section 2).
func readEnv(env func(string) string) (invocation, error) {
	v := invocation{
		command:     env("CNI_COMMAND"),
		containerID: env("CNI_CONTAINERID"),
		netns:       env("CNI_NETNS"),
		ifName:      env("CNI_IFNAME"),
	}
	var need []string
	switch v.command {
	case cmdAdd, cmdCheck:
		need = []string{"CNI_CONTAINERID", "CNI_NETNS", "CNI_IFNAME"}
	case cmdDel:
		// The namespace may be gone already, and its path with it.
		need = []string{"CNI_CONTAINERID", "CNI_IFNAME"}
	case cmdGC, cmdStatus, cmdVersion:
		return v, nil
	default:
		return v, faultf(types.ErrInvalidEnvironmentVariables, "CNI_COMMAND=%q: want ADD, DEL, CHECK, GC, STATUS or VERSION",
			v.command)
	}
	var missing []string
	for _, n := range need {
		if env(n) == "" {
			missing = append(missing, n)
		}
	}
	if len(missing) > 0 {
		return v, faultf(types.ErrInvalidEnvironmentVariables, "required environment variables are missing: %s",
			strings.Join(missing, ", "))
	}
	if err := utils.ValidateContainerID(v.containerID); err != nil {
		return v, faultf(err.Code, "CNI_CONTAINERID: %v", err)
	}
	if err := word.CheckDevice(v.ifName); err != nil {
		return v, faultf(types.ErrInvalidEnvironmentVariables, "CNI_IFNAME: %v", err)
	}
	var err error
	v.args, err = parseArgs(env("CNI_ARGS"))
	return v, err
}

// parseArgs reads CNI_ARGS, "K=V;K=V". Keys that mean nothing to us are kept
// and ignored: runtimes send many, with IgnoreUnknown=1 or without.
func parseArgs(s string) (map[string]string, error) {
	m := make(map[string]string)
	for kv := range strings.SplitSeq(s, ";") {
		if kv == "" {
			continue
		}
		k, val, ok := strings.Cut(kv, "=")
		if !ok || k == "" {
			return nil, faultf(types.ErrInvalidEnvironmentVariables, "CNI_ARGS: %q is not KEY=VALUE", kv)
		}
		m[k] = val
	}
	return m, nil
}

// sameNetns reports whether the path is the network namespace of the plugin
// itself: attaching it would take apart the host's own network.
func sameNetns(path string) bool {
	a, err := os.Stat(path)
	if err != nil {
		return false
	}
	b, err := os.Stat("/proc/self/ns/net")
	return err == nil && os.SameFile(a, b)
}

// workloadName returns name and namespace of the container; "" where the runtime does
// not send them.
func (v *invocation) workloadName() (name, namespace string) {
	first := func(keys ...string) string {
		for _, k := range keys {
			if s := word.AsLabel(v.args[k]); s != "" {
				return s
			}
		}
		return ""
	}
	name = first("K8S_POD_NAME", "NERDCTL_CNI_DHCP_HOSTNAME")
	if group := first("NOMAD_GROUP_NAME", "NOMAD_JOB_ID"); name == "" && group != "" {
		name = spec.AllocationName(group, v.args["NOMAD_ALLOC_ID"])
	}
	namespace = first("K8S_POD_NAMESPACE", "NOMAD_NAMESPACE")
	if v.args["K8S_POD_NAME"] != "" && v.args["K8S_POD_NAME"] == v.args["K8S_POD_NAMESPACE"] && v.podUID() == "" {
		// Podman sends the container's name for both, and no UID: it has no namespaces.
		namespace = ""
	}
	return name, namespace
}

// isPodman reports whether the caller is Podman 4, which sends a name but none of the other arguments of Kubernetes
// (containers/common: getRuntimeConfig in libnetwork/cni). A container of `podman build` has a shorter ID.
func (v *invocation) isPodman() bool {
	return v.args["K8S_POD_NAME"] != "" && v.args["K8S_POD_NAMESPACE"] == "" && v.podUID() == "" &&
		len(v.containerID) == 64
}

// podUID returns the UID of a pod of Kubernetes; empty: the workload is none.
func (v *invocation) podUID() string { return v.args["K8S_POD_UID"] }

// allowFromLabel is also an argument, because Nomad has no labels and registers its tags only after the start.
const allowFromLabel = "nodenet.io/allow-from"

// workloadLabels returns labels for the job and the group of Nomad, for services to
// select by, and allowFromLabel.
func (v *invocation) workloadLabels() map[string]string {
	m := make(map[string]string)
	for arg, key := range map[string]string{"NOMAD_JOB_ID": "nomad.job", "NOMAD_GROUP_NAME": "nomad.group"} {
		if s := v.args[arg]; s != "" {
			m[key] = s
		}
	}
	if s, ok := v.args[allowFromLabel]; ok {
		m[allowFromLabel] = s
	}
	return m
}

// shortID is a container's name when nothing better is known: as much of its
// ID as runtimes show.
func shortID(id string) string { return word.AsLabel(id[:min(len(id), 12)]) }
