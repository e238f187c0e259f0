package node_test

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/server/node"
	"github.com/lianadb/liana/server/simtest"
	"github.com/lianadb/liana/server/testenv"
)

const listModelSchema = `
vertices: [{name: user, ids: %[1]s}, {name: note, ids: %[1]s}, {name: clip}]
edges:
  - {name: follow, from: user, to: user, labels: one}
  - {name: friend, from: user, to: user, symmetric: true, labels: one}
  - {name: post, from: user, to: [note, clip], labels: one}
  - {name: like, from: user, to: [note, clip], inverse: liked_by, labels: one}
`

// listModel is a flat table of edges, together with a cluster that divides the same edges among three nodes.
type listModel struct {
	t        *testing.T
	rng      *rand.Rand
	session  *client.Session
	vertices map[string][]client.Vertex // by type
	edges    []client.Edge
	hidden   map[client.Vertex]bool
	start    time.Time // no edge is older
}

// listModelTimes is the number of distinct times. It is small, so that many pages end between equal times.
const listModelTimes = 40

// runListModel runs a test once with integer IDs and once with string IDs.
func runListModel(t *testing.T, test func(*listModel)) {
	for _, ids := range []string{"integer", "string"} {
		t.Run(ids, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T, cluster *simtest.Cluster) {
				schema := testenv.WriteFile(t, "schema.yaml", fmt.Sprintf(listModelSchema, ids))
				machines := cluster.Start(3, func(_ int, cfg *node.Config) {
					cfg.Shards, cfg.Schema = 4, schema
					cfg.Cluster.Replication = 1 // No node can then serve all lists by itself.
				})
				time.Sleep(20 * time.Second) // The shards spread over the nodes.

				seed := rand.Uint64()
				t.Logf("seed %d", seed)
				m := &listModel{
					t:        t,
					rng:      rand.New(rand.NewPCG(seed, 0)),
					session:  cluster.Client(machines...).Session(""),
					vertices: map[string][]client.Vertex{},
					hidden:   map[client.Vertex]bool{},
					start:    time.Now().Add(-time.Hour).Truncate(time.Second),
				}
				m.fill()
				test(m)
			})
		})
	}
}

func (m *listModel) must(err error) {
	m.t.Helper()
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *listModel) pick(vertexTypes ...string) client.Vertex {
	vertices := m.vertices[vertexTypes[m.rng.IntN(len(vertexTypes))]]
	return vertices[m.rng.IntN(len(vertices))]
}

func (m *listModel) pickTime() time.Time {
	return m.start.Add(time.Duration(m.rng.IntN(listModelTimes)) * time.Second)
}

// fill adds random edges. Vertices of different types share their IDs.
func (m *listModel) fill() {
	for _, vertexType := range []string{"user", "note", "clip"} {
		for id := range 20 {
			v := client.Vertex{Type: vertexType, ID: strconv.Itoa(id)}
			m.vertices[vertexType] = append(m.vertices[vertexType], v)
		}
	}

	var mutations []client.Mutation
	for i := range 1200 {
		e := client.Edge{
			Src:        m.pick("user"),
			Type:       []string{"follow", "friend", "post", "like"}[i%4],
			Dst:        m.pick("user"),
			Time:       m.pickTime(),
			Labels:     []string{[]string{"red", "blue"}[m.rng.IntN(2)]},
			Properties: map[string]string{"n": strconv.Itoa(i)},
		}
		if e.Type == "post" || e.Type == "like" {
			e.Dst = m.pick("note", "clip")
		}

		isSame := func(other client.Edge) bool { return other.Dst == e.Dst }
		exists := slices.ContainsFunc(m.list(e.Src.Out(e.Type), true), isSame)
		if !exists && e.Src != e.Dst {
			m.edges = append(m.edges, e)
			mutations = append(mutations, client.Mutation{Op: client.Add, Edge: e})
		}
	}

	_, err := m.session.MutateEdges(m.t.Context(), mutations)
	m.must(err)
}

// toggle hides a visible vertex or unhides a hidden one, and waits until all replicas have followed.
func (m *listModel) toggle(v client.Vertex) {
	change := m.session.HideVertex
	if m.hidden[v] {
		change = m.session.UnhideVertex
	}
	m.hidden[v] = !m.hidden[v]

	_, err := change(m.t.Context(), v)
	m.must(err)
	_, err = m.session.WaitForJob(m.t.Context(), v)
	m.must(err)
	time.Sleep(2 * time.Second)
}

// list returns the edges of l in no particular order.
func (m *listModel) list(l client.List, includeHidden bool) (edges []client.Edge) {
	for _, e := range m.edges {
		if e.Type == "friend" && (e.Dst == l.Vertex) != l.Incoming {
			e.Src, e.Dst = e.Dst, e.Src
		}
		owner, neighbor := e.Src, e.Dst
		if l.Incoming {
			owner, neighbor = neighbor, owner
		}

		switch {
		case e.Type != l.Type || owner != l.Vertex:
		case !includeHidden && (m.hidden[owner] || m.hidden[neighbor]):
		case l.NeighborType != "" && neighbor.Type != l.NeighborType:
		case l.Label != "" && e.Labels[0] != l.Label:
		case e.Time.Before(l.Since), !l.Until.IsZero() && !e.Time.Before(l.Until):
		default:
			edges = append(edges, e)
		}
	}
	return edges
}

// check fails unless got has the same edges as want, in an order by time. Clients cannot predict the order of equal
// times, because string IDs are sorted by their hashes.
func (m *listModel) check(query any, order client.Order, got, want []client.Edge, withDetails bool) {
	m.t.Helper()

	describe := func(edges []client.Edge) (lines []string) {
		for _, e := range edges {
			line := fmt.Sprint(e.Time.Sub(m.start), e.Src, e.Type, e.Dst)
			if withDetails {
				line += fmt.Sprint(e.Labels, slices.Collect(maps.Values(e.Properties)))
			}
			lines = append(lines, line)
		}
		slices.Sort(lines)
		return lines
	}
	if got, want := describe(got), describe(want); !slices.Equal(got, want) {
		m.t.Fatalf("%+v:\ngot  %q\nwant %q", query, got, want)
	}

	sign := map[client.Order]int{client.NewestFirst: -1, client.OldestFirst: 1}[order]
	byTime := func(a, b client.Edge) int { return sign * cmp.Compare(a.Time.Unix(), b.Time.Unix()) }
	if !slices.IsSortedFunc(got, byTime) {
		m.t.Fatalf("%+v: the edges are out of order: %v", query, got)
	}
}

// A list with its hidden edges is the same whichever vertices are hidden, even if that changes between its pages.
func TestIncludeHiddenMatchesModel(t *testing.T) {
	runListModel(t, func(m *listModel) {
		for i := range 12 {
			l := []client.List{
				m.pick("user").Out("post"), m.pick("user").Out("friend"), m.pick("note", "clip").In("like"),
			}[i%3]
			page := client.Page{Order: client.Order(i % 4), Size: 3 + m.rng.IntN(6), IncludeHidden: true}
			want := m.list(l, true)

			var got []client.Edge
			for more := true; more; more = page.Token != "" {
				edges, next, err := m.session.ListEdges(m.t.Context(), l, page)
				m.must(err)
				got, page.Token = append(got, edges...), next

				// The edge at the cursor is the one that is most likely to be repeated.
				if len(edges) > 0 {
					last := edges[len(edges)-1]
					m.toggle([]client.Vertex{last.Src, last.Dst}[m.rng.IntN(2)])
				}
			}
			m.check(l, page.Order, got, want, l.Type == "post")

			page.Size, page.Skip = 100, uint64(len(got)/2)
			rest, _, err := m.session.ListEdges(m.t.Context(), l, page)
			m.must(err)
			m.check(page, page.Order, rest, got[page.Skip:], l.Type == "post")

			visible, _, err := m.session.ListEdges(m.t.Context(), l, client.Page{})
			m.must(err)
			m.check(l, client.NewestFirst, visible, m.list(l, false), true)
		}
	})
}
