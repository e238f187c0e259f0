package node_test

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/clients/go/client"
)

// viaCase is a query of merged lists.
type viaCase struct {
	list client.List
	via  client.Via
	page client.Page
}

func (m *listModel) pickViaCase() viaCase {
	user := m.pick("user")
	cases := []viaCase{
		{list: user.Out("post"), via: client.Via{Edges: client.Out("follow")}},
		{list: user.Out("post"), via: client.Via{Edges: client.In("follow"), ExtraTypes: []string{"like", "post"}}},
		{list: user.In("like"), via: client.Via{Edges: client.Out("post"), ExtraTypes: []string{"post"}}},
		{list: user.Out("friend"), via: client.Via{Edges: client.Out("friend")}},
		{list: user.In("friend"), via: client.Via{Edges: client.Out("follow"), ExtraTypes: []string{"follow"}}},
		{list: m.pick("note", "clip").Out("like"), via: client.Via{Edges: client.In("like")}},
	}
	c := cases[m.rng.IntN(len(cases))]
	c.page = client.Page{Order: client.Order(m.rng.IntN(2)), Size: []int{3, 17, 1000}[m.rng.IntN(3)]}

	sometimes := func() bool { return m.rng.IntN(4) == 0 }
	if sometimes() {
		c.list.Label = "red"
	}
	if sometimes() {
		c.via.Edges.Label = "blue"
	}
	if sometimes() {
		c.list.Since = m.pickTime()
		c.list.Until = c.list.Since.Add(10 * time.Second)
	}
	if sometimes() && c.list.Type == "post" {
		c.list.NeighborType = "clip"
	}
	if sometimes() && c.via.Edges.Type == "post" {
		c.via.Edges.NeighborType = "note"
	}
	return c
}

// listVia returns the edges that c selects, in no particular order.
func (m *listModel) listVia(c viaCase) (edges []client.Edge) {
	k := c.via.Edges
	via := client.List{
		Vertex: c.list.Vertex, Type: k.Type, Incoming: k.Incoming, NeighborType: k.NeighborType, Label: k.Label,
	}
	types := slices.Compact(slices.Sorted(slices.Values(append([]string{c.list.Type}, c.via.ExtraTypes...))))

	for _, e := range m.list(via, false) {
		l := c.list
		l.Vertex = e.Dst
		if k.Incoming {
			l.Vertex = e.Src
		}
		for _, l.Type = range types {
			edges = append(edges, m.list(l, false)...)
		}
	}
	return edges
}

// readVia reads all pages of c, and calls between after each.
func (m *listModel) readVia(c viaCase, between func()) (edges []client.Edge, limitReached bool) {
	for {
		page, err := m.session.ListEdgesVia(m.t.Context(), c.list, c.via, c.page)
		m.must(err)
		if page.Next != "" && len(page.Edges) != c.page.Size {
			m.t.Fatalf("%+v: a page before the last has %d edges", c, len(page.Edges))
		}

		edges = append(edges, page.Edges...)
		if page.Next == "" {
			return edges, page.LimitReached
		}
		c.page.Token = page.Next
		between()
	}
}

func TestListViaMatchesModel(t *testing.T) {
	runListModel(t, func(m *listModel) {
		for i := range 60 {
			if i%10 == 9 {
				m.toggle(m.pick("user", "note", "clip"))
			}

			c := m.pickViaCase()
			got, limitReached := m.readVia(c, func() {})
			m.check(c, c.page.Order, got, m.listVia(c), true)
			if limitReached {
				m.t.Fatalf("%+v: the limit was reached", c)
			}
		}

		m.checkNewPosts()
		m.checkInvalidVia()
	})
}

// checkNewPosts checks that a session sees its posts at once, that they do not disturb later pages, and that a limit
// keeps the newest neighbors.
func (m *listModel) checkNewPosts() {
	reader, author := client.Vertex{Type: "user", ID: "100"}, client.Vertex{Type: "user", ID: "101"}
	latest := m.start.Add(listModelTimes * time.Second)
	add := func(src client.Vertex, edgeType string, dst client.Vertex) {
		latest = latest.Add(time.Second)
		e := client.Edge{Src: src, Type: edgeType, Dst: dst, Time: latest, Labels: []string{"red"}}
		_, err := m.session.AddEdge(m.t.Context(), e)
		m.must(err)
		m.edges = append(m.edges, e)
	}
	for _, user := range m.vertices["user"] {
		if !m.hidden[user] {
			add(reader, "follow", user)
		}
	}
	add(reader, "follow", author)

	c := viaCase{list: reader.Out("post"), via: client.Via{Edges: client.Out("follow")}, page: client.Page{Size: 30}}
	want := m.listVia(c)
	got, _ := m.readVia(c, func() {
		add(author, "post", client.Vertex{Type: "note", ID: strconv.Itoa(len(m.edges))})
	})
	m.check(c, client.NewestFirst, got, want, true)

	c.via.Limit = 1
	got, limitReached := m.readVia(c, func() {})
	m.check(c, client.NewestFirst, got, m.list(author.Out("post"), false), true)
	if len(got) == 0 || !limitReached {
		m.t.Errorf("with a limit of one neighbor: got %d edges, and LimitReached = %t", len(got), limitReached)
	}
}

// checkInvalidVia must follow checkNewPosts, whose reader it uses.
func (m *listModel) checkInvalidVia() {
	reader := client.Vertex{Type: "user", ID: "100"}
	valid := viaCase{list: reader.Out("post"), via: client.Via{Edges: client.Out("follow")}, page: client.Page{Size: 1}}
	first, err := m.session.ListEdgesVia(m.t.Context(), valid.list, valid.via, valid.page)
	m.must(err)

	for field, change := range map[string]func(*viaCase){
		"skip":               func(c *viaCase) { c.page.Skip = 1 },
		"include_hidden":     func(c *viaCase) { c.page.IncludeHidden = true },
		"order":              func(c *viaCase) { c.page.Order = client.IDAscending },
		"page_token":         func(c *viaCase) { c.page.Token, c.via.Edges = first.Next, client.In("follow") },
		"type":               func(c *viaCase) { c.list.Incoming = true },
		"vertex.type":        func(c *viaCase) { c.via.Edges = client.In("like") },
		"via.type":           func(c *viaCase) { c.via.Edges.Type = "" },
		"via.limit":          func(c *viaCase) { c.via.Limit = 10_001 },
		"via.neighbor_type":  func(c *viaCase) { c.via.Edges.NeighborType = "note" },
		"via.extra_types":    func(c *viaCase) { c.via.ExtraTypes = strings.Fields("like like like like") },
		"via.extra_types[0]": func(c *viaCase) { c.via.ExtraTypes = []string{"unknown"} },
		"via.extra_types[1]": func(c *viaCase) { c.via.ExtraTypes = []string{"like", "liked_by"} },
	} {
		c := valid
		change(&c)
		_, err := m.session.ListEdgesVia(m.t.Context(), c.list, c.via, c.page)
		if !errors.Is(err, client.ErrInvalid) || !strings.Contains(err.Error(), " "+field+":") {
			m.t.Errorf("got %v, want an error for the field %s", err, field)
		}
	}
}
