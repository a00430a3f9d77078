package declare

import (
	"fmt"
	"strings"

	"nodenet/api"
	"nodenet/internal/state"
)

// InvalidRecords lists the records that do not validate. They stay in the
// tables and are replicated, but this node does not use them.
func InvalidRecords(v *state.View) []api.InvalidRecord {
	var out []api.InvalidRecord
	for _, r := range v.Invalid {
		fix := fixRecord(r.ID, v.NodeName(r.Writer))
		if writer, self := v.NodeByID(r.Writer), v.NodeByID(v.Self); writer != nil && self != nil &&
			writer.Version != self.Version {
			fix = fmt.Sprintf("%s runs version %s, this node %s: upgrade the older one", writer.Name, writer.Version,
				self.Version)
		}
		out = append(out, api.InvalidRecord{
			Kind: string(r.ID.Kind), Key: r.ID.Key, Node: v.NodeName(r.Writer), Reason: r.Why,
			Fix: fix,
		})
	}
	return out
}

// fixRecord is the way to get rid of an invalid record.
func fixRecord(id state.ID, writer string) string {
	switch namespace, name, _ := strings.Cut(id.Key, "/"); {
	case id.Class == state.Cluster && (id.Kind == state.KindPolicy || id.Kind == state.KindService):
		return fmt.Sprintf("run `nodectl %s rm %s.%s` and add it again", id.Kind, name, namespace)
	case id.Kind == state.KindClusterNetwork:
		return fmt.Sprintf("run `nodectl network rm %s` and add it again", id.Key)
	case id.Class == state.Cluster && id.Kind == state.KindIngress:
		return fmt.Sprintf("run `nodectl ingress rm '%s'` and add it again", id.Key)
	case id.Class == state.Cluster && id.Kind == state.KindName:
		return fmt.Sprintf("run `nodectl name rm '%s'` and add it again", id.Key)
	case id.Class == state.Owner && Declares(id.Kind):
		return fmt.Sprintf("update nodenet on %s and restart it there: it writes its records again", writer)
	}
	return fmt.Sprintf("update nodenet on %s, which wrote it; it is used once that node writes a valid one", writer)
}
