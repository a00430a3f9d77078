package leasefile

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"nodenet/api"
	"nodenet/spec"
	"nodenet/spec/word"
)

// gravity has the tables of Pi-hole's gravity.db that its user fills, by their names.
type gravity map[string][]gravityRow

var gravityTables = []string{"group", "client", "adlist", "domainlist", "client_by_group", "adlist_by_group",
	"domainlist_by_group"}

// gravityRow has the columns of all those tables.
type gravityRow struct {
	Table                     string // added by the query
	ID, Type, Enabled         int
	Name, IP, Address, Domain string
	Group                     int `json:"group_id"`
	Client                    int `json:"client_id"`
	Adlist                    int `json:"adlist_id"`
	Domainlist                int `json:"domainlist_id"`
}

const (
	defaultGroup = 0 // has all clients that the table `client` lacks
	allowList    = 1 // adlist.type
	denyBit      = 1 // of domainlist.type
	regexBit     = 2

	// exemptGroup is the unfiltered group for the clients that are not in Pi-hole's default group.
	exemptGroup = "not-default"
)

// memberships returns a function that lists the groups of a row of a table. Early archives of Pi-hole 5 have no
// assignments.
func (g gravity) memberships(table string) func(id int) []int {
	links, ok := g[table+"_by_group"]
	if !ok {
		return func(int) []int { return []int{defaultGroup} }
	}
	groups := map[int][]int{}
	for _, l := range links {
		id := cmp.Or(l.Client, l.Adlist, l.Domainlist)
		groups[id] = append(groups[id], l.Group)
	}
	return func(id int) []int { return groups[id] }
}

// piholeGroups are the enabled groups. What Pi-hole assigns to its default group has no group here.
type piholeGroups struct {
	byID       map[int]*spec.ClientGroup
	hasExempt  map[int]bool // one of its clients is in exemptGroup
	defaultOff bool
}

// scopes returns the groups of each object that an entry of some groups becomes. An entry of the default group needs
// a second object for the exempt clients of its other groups.
func (p piholeGroups) scopes(ids []int) (scopes [][]string) {
	general := !p.defaultOff && slices.Contains(ids, defaultGroup)
	if general {
		scopes = append(scopes, nil)
	}
	var names []string
	for _, id := range ids {
		if g := p.byID[id]; g != nil && (!general || p.hasExempt[id]) {
			names = append(names, g.Name)
		}
	}
	if names != nil {
		scopes = append(scopes, names)
	}
	return scopes
}

func rowSource(file, table string, row gravityRow) string {
	return fmt.Sprintf("%s: %s %d", file, table, row.ID)
}

// gravity reads groups, clients, subscriptions, and allowed and denied domains.
func (r *reader) gravity(name string, g gravity) {
	r.hasGravity = true
	groups := r.groups(name, g)
	r.clients(name, g, groups)
	scopes := func(source, kind, text string, row gravityRow, ids []int) [][]string {
		all := groups.scopes(ids)
		if row.Enabled == 0 {
			r.skip(source, kind, text, disabled)
			return nil
		} else if all == nil {
			r.skip(source, kind, text, "it is in no enabled group")
		}
		return all
	}
	groupsOf := g.memberships("adlist")
	for _, row := range g["adlist"] {
		source, shown := rowSource(name, "adlist", row), spec.HideSource(row.Address, spec.Hide)
		for i, scope := range scopes(source, api.ImportBlocklist, shown, row, groupsOf(row.ID)) {
			list := spec.Blocklist{Source: strings.TrimSpace(row.Address), Allow: row.Type == allowList, Groups: scope}
			list.Name = spec.BlocklistName(list.Source)
			if list.Allow { // one source may be subscribed to in both ways
				list.Name += "-allow"
			}
			if i > 0 {
				list.Name += "-groups"
			}
			r.subscribe(source, list)
		}
	}
	// Of two rules for one name the first is imported, and in Pi-hole allowing wins.
	slices.SortStableFunc(g["domainlist"], func(a, b gravityRow) int { return a.Type&denyBit - b.Type&denyBit })
	groupsOf = g.memberships("domainlist")
	allowLists := slices.ContainsFunc(g["adlist"], func(l gravityRow) bool { return l.Type == allowList })
	for _, row := range g["domainlist"] {
		source := rowSource(name, "domainlist", row)
		r.domainRule(source, row, scopes(source, api.ImportRule, row.ruleText(), row, groupsOf(row.ID)), !allowLists)
	}
}

func (row gravityRow) ruleText() string {
	return (&spec.DNSRule{Allow: row.Type&denyBit == 0}).Action() + " " + row.Domain
}

// domainRule adds the rules for an entry of domainlist. With plainWildcards, a denied wildcard becomes a rule for its
// domain, which differs only in that it comes before allowlists.
func (r *reader) domainRule(source string, row gravityRow, scopes [][]string, plainWildcards bool) {
	rule := spec.DNSRule{Name: spec.ExactRule(row.Domain), Allow: row.Type&denyBit == 0}
	var note string
	var err error
	if domain := wildcardDomain(row.Domain); row.Type == regexBit|denyBit && plainWildcards && strings.Contains(domain, ".") {
		rule.Name = domain
	} else if row.Type&regexBit != 0 {
		rule.Name, note, err = piholeRegexp(row.Domain)
	}
	for _, rule.Groups = range scopes {
		if err != nil {
			r.skip(source, api.ImportRule, row.ruleText(), err.Error())
			return
		}
		r.add(api.ForeignSetting{Source: source, Rule: new(rule), Note: note})
	}
}

const copyList = "copy the file to every node, then `nodectl dns blocklist add FILE`"

func (r *reader) subscribe(source string, list spec.Blocklist) {
	if strings.HasPrefix(list.Source, "file:") {
		r.skip(source, api.ImportBlocklist, list.Source, "it is on the old host: "+copyList)
		return
	}
	list.Syntax = spec.SyntaxPihole
	r.add(api.ForeignSetting{Source: source, Blocklist: &list})
}

func (r *reader) groups(name string, g gravity) piholeGroups {
	p := piholeGroups{byID: map[int]*spec.ClientGroup{}, hasExempt: map[int]bool{}}
	taken := map[string]bool{"": true, exemptGroup: true}
	for _, row := range g["group"] {
		source := rowSource(name, "group", row)
		if row.Enabled == 0 {
			r.skip(source, api.ImportGroup, row.Name, disabled)
			p.defaultOff = p.defaultOff || row.ID == defaultGroup
		} else if row.ID != defaultGroup {
			label := word.AsLabel(row.Name)
			for n := row.ID; taken[label]; n++ {
				label = fmt.Sprint("group-", n)
			}
			taken[label], p.byID[row.ID] = true, &spec.ClientGroup{Name: label}
			r.add(api.ForeignSetting{Source: source, Group: p.byID[row.ID]})
		}
	}
	return p
}

// clients fills the groups.
func (r *reader) clients(name string, g gravity, p piholeGroups) {
	exempt, groupsOf := spec.ClientGroup{Name: exemptGroup, Unfiltered: true}, g.memberships("client")
	for _, row := range g["client"] {
		source, client, ids := rowSource(name, "client", row), row.IP, groupsOf(row.ID)
		if !strings.ContainsAny(client, ":/") && !dotted().MatchString(client) {
			client = hostLabel(client)
		}
		alone := spec.ClientGroup{Name: exemptGroup, Clients: []string{client}}
		if alone.Complete(); alone.Validate() != nil {
			r.skip(source, api.ImportGroup, "client "+row.IP,
				"a client is an address, a prefix, a MAC or a host name: `nodectl dns group add NAME CLIENT...`")
			continue
		}
		if strings.Contains(alone.Clients[0], "/") && len(g["client"]) > 1 && !slices.Equal(ids, []int{defaultGroup}) {
			r.warnf("%s: the groups of %s now apply also to clients in it that have an entry of their own", source, client)
		}
		outside := !slices.Contains(ids, defaultGroup)
		if outside {
			exempt.Clients = append(exempt.Clients, client)
		}
		for _, id := range ids {
			if group := p.byID[id]; group != nil {
				group.Clients, p.hasExempt[id] = append(group.Clients, client), p.hasExempt[id] || outside
			}
		}
	}
	if exempt.Clients != nil {
		r.add(api.ForeignSetting{Source: name, Group: &exempt, Note: "the clients outside of Pi-hole's default group"})
	}
}
