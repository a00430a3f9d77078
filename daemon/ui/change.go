package ui

import (
	"context"
	"encoding/json"
	"net/http"

	"nodenet/api"
)

// A change drains a node, or a backend of a service. The page can change nothing else.
type change struct {
	Node    string `json:"node,omitempty"`
	Service string `json:"service,omitempty"`
	Backend string `json:"backend,omitempty"`
	Undo    bool   `json:"undo,omitempty"`
}

// An action is the button for a change, and the texts of the dialog that confirms it.
type action struct {
	Label    string `json:"label"`
	Question string `json:"question"`
	Effect   string `json:"effect"`
	Command  string `json:"command"`
	Change   change `json:"change"`
}

func (ch change) words() []string {
	words := []string{"service", "drain", ch.Service, ch.Backend}
	if ch.Node != "" {
		words = []string{"node", "drain", ch.Node}
	}
	if ch.Undo {
		words = append(words, "--undo")
	}
	return words
}

// action returns nil on a read-only page. name is what the user calls the node or the backend.
func (c *cluster) action(ch change, name string) *action {
	if c.ReadOnly {
		return nil
	}
	a := &action{Label: "Drain", Question: "Drain " + name + "?", Command: c.command(ch.words()...), Change: ch}
	switch {
	case ch.Undo:
		a.Label, a.Question, a.Effect = "Undo drain", "Use "+name+" again?", "It gets new connections again."
	case ch.Node != "":
		a.Effect = "Its backends get no new connections, and its other duties move to other nodes. " +
			"That lasts until you undo it, also over a reboot."
	default:
		a.Effect = "It gets no new connections of " + ch.Service + ", unless that has no other backend. " +
			"Open connections stay."
	}
	return a
}

func (c *cluster) serveChange(w http.ResponseWriter, r *http.Request) {
	var ch change
	var err error
	switch {
	case c.ReadOnly:
		err = api.Errorf(api.CodeForbidden, "this page is read-only")
	case r.Header.Get("Content-Type") != "application/json": // which no form of another site can send
		err = api.Invalid("want a request of the type application/json")
	case json.NewDecoder(http.MaxBytesReader(w, r.Body, 4096)).Decode(&ch) != nil:
		err = api.Invalid("want a change in JSON")
	default:
		err = c.apply(r.Context(), ch)
	}
	reply(w, api.Empty{}, err)
}

func (c *cluster) apply(ctx context.Context, ch change) (err error) {
	ctx, cancel := context.WithTimeout(api.WithCommand(ctx, c.command(ch.words()...)), patience)
	defer cancel()
	switch drain := !ch.Undo; {
	case ch.Node != "" && ch.Service+ch.Backend == "":
		_, err = c.Client.Drain(ctx, api.DrainRequest{Node: ch.Node, Undo: ch.Undo})
	case ch.Node == "" && ch.Service != "" && ch.Backend != "":
		_, err = api.Post[api.Service](ctx, c.Client, api.PathAdmin,
			api.AdminRequest{Service: ch.Service, Backend: ch.Backend, Drain: &drain})
	default:
		return api.Invalid("want a node, or a service and a backend")
	}
	c.status.outdate()
	c.events.outdate()
	return err
}
