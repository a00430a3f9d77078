package statedir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"nodenet/internal/base/atomicfile"
	"nodenet/internal/health"
)

// incidentsFile lists the incidents that nobody has acknowledged.
const incidentsFile = "damage.json"

// maxIncidents bounds the list on a disk that keeps failing. The first ones stay, since they tell what was lost.
const maxIncidents = 32

// Incident is a damaged file that a starting daemon has found.
type Incident struct {
	File   string    `json:"file"`
	Reason string    `json:"reason"`
	At     time.Time `json:"at"`
	Kept   string    `json:"kept,omitempty"` // the name of the damaged file now

	Repaired bool      `json:"repaired,omitempty"` // from filesCopy
	CopyAt   time.Time `json:"copyAt,omitzero"`    // of the copy that replaced the tables
	CopyFlaw string    `json:"copyFlaw,omitempty"` // why that copy is incomplete, or none was used
	Lost     string    `json:"lost,omitempty"`     // the consequence, for other files
}

func (in Incident) text(dir string) string {
	text := fmt.Sprintf("%s was damaged at the start on %s (%s): ", filepath.Join(dir, in.File),
		in.At.UTC().Format(time.RFC3339), in.Reason)
	switch {
	case in.Repaired:
		text += "it was restored from its copy"
	case !in.CopyAt.IsZero():
		text += fmt.Sprintf("the node fell back on a copy that was %s old, and later changes are lost unless a peer has them",
			max(0, in.At.Sub(in.CopyAt)).Truncate(time.Second))
		if in.CopyFlaw != "" {
			text += "; " + in.CopyFlaw
		}
	case in.CopyFlaw != "":
		text += in.CopyFlaw + ", so the cluster state is lost unless a peer or a snapshot has it"
	default:
		text += in.Lost
	}
	if in.Kept != "" {
		text += "; the damaged file is kept as " + in.Kept
	}
	return text
}

// readIncidents takes a list that cannot be read for an incident itself.
func readIncidents(dir string) (list []Incident) {
	b, err := os.ReadFile(filepath.Join(dir, incidentsFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil || json.Unmarshal(b, &list) != nil || len(list) == 0 {
		return []Incident{{File: incidentsFile, Reason: "it is unreadable", At: time.Now(),
			Lost: "it listed other damaged files, which the log names"}}
	}
	return list
}

func noteIncident(dir string, in Incident) error {
	list := readIncidents(dir)
	b, err := json.Marshal(append(list[:min(len(list), maxIncidents-1)], in))
	if err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(dir, incidentsFile), b, 0o600)
}

// damagedSuffix and a number end the name of a damaged file.
const damagedSuffix = ".corrupt-"

// asideName returns an unused name for a damaged file.
func asideName(dir, file string) string {
	for n := time.Now().Unix(); ; n++ {
		if name := fmt.Sprintf("%s%s%d", file, damagedSuffix, n); !exists(dir, name) {
			return name
		}
	}
}

// Incidents are those of a running daemon. It is safe for concurrent use.
type Incidents struct {
	dir string

	mu   sync.Mutex
	list []Incident
}

// LoadIncidents reads the incidents. Call it after RepairFiles and OpenTables.
func LoadIncidents(dir string) *Incidents { return &Incidents{dir: dir, list: readIncidents(dir)} }

var (
	stateDamaged  = health.Failure("state-damaged")
	stateRepaired = health.Warning("state-repaired")
)

// Status has a problem for each incident.
func (is *Incidents) Status() (r health.Report) {
	const acknowledge = "run `nodectl node acknowledge` on this node"
	for _, in := range is.current() {
		if in.Repaired {
			r.Add(stateRepaired, in.File, in.text(is.dir), "check the disk, and "+acknowledge)
		} else {
			r.Add(stateDamaged, in.File, in.text(is.dir),
				"check the disk and your settings (`nodectl export`), restore a snapshot if any are missing, and "+acknowledge)
		}
	}
	return r
}

func (is *Incidents) current() []Incident {
	is.mu.Lock()
	defer is.mu.Unlock()
	return slices.Clone(is.list)
}

// Acknowledge ends the incidents, and returns their texts. The damaged files stay.
func (is *Incidents) Acknowledge() (texts []string, err error) {
	list := is.current()
	if len(list) == 0 {
		return nil, nil
	}
	if err := errors.Join(removeMark(is.dir, incidentsFile), atomicfile.SyncDir(is.dir)); err != nil {
		return nil, err
	}
	for _, in := range list {
		texts = append(texts, in.text(is.dir))
	}
	is.mu.Lock()
	defer is.mu.Unlock()
	is.list = nil
	return texts, nil
}
