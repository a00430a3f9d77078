package ui

import (
	"fmt"

	"nodenet/api"
)

var sessionLevels = map[string]level{api.BGPEstablished: well, api.BGPConnecting: warning, api.BGPDown: failing}

func sessionsTable(sessions []api.BGPSession) table {
	var rows []row
	for _, s := range sessions {
		lv := sessionLevels[s.State]
		rows = append(rows, row{Key: s.Peer.String(), Level: lv, Cells: []cell{addresses(s.Peer), text(fmt.Sprint(s.AS)),
			{Text: s.State, Level: lv}, when(s.Since), count(s.Prefixes), prose(s.Error)}})
	}
	t := table{Title: "BGP sessions", Columns: []string{"Peer", "AS", "State", "Since", "Routes", "Note"}}
	return t.fill(rows, selection{size: pageRows})
}
