package matrix

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/cmd/lianabench/internal/target"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

const (
	day = 24 * time.Hour
	// historyDays is the number of days over which the edges and the views are spread. They end before today.
	historyDays = 90
	// commonLabel is the label of half of the reactions to the huge note.
	commonLabel = "heart"
)

// data is what all systems hold. The numbers in the comments are typical of the scale 1.
type data struct {
	ids       workload.IDs
	today     time.Time
	newRanges int // the number of calls of newIDs

	likes, follows, published, reactions, uuidLikes relation

	users    group // 500,000, of whom the first tenth are active
	notes    group // 40,000, each with an author
	ordinary group // 12,000 notes with 25 likes of active users
	viewed   group // 2,000 ordinary notes with reactions, and with views on a third of the days
	medium   group // 20 notes with enough likes for a large page
	popular  group // 20 notes that a third of the active users like
	huge     group // one note that 400,000 users like, and that has 50,000 reactions with 5,000 labels
	light    group // 50 users who follow 200 active users
	heavy    group // 20 users who follow 5,000 active users

	// The likers of posts have UUIDs, and none likes two posts.
	cachedPosts      group // 20 with enough likes for a large page
	unreadShortPosts group // 2,000 with a small page of likes
	unreadLongPosts  group // 120 with a large page of likes

	views    []dailyViews
	videos   group // 30,000 with the metrics videoMetrics, whose values follow from valueOf
	counters group // 1,000 whose names serve as free-form keys
	jobEdges int   // 20,000, which each job and each watch processes
}

// A relation holds the edges of one type. No two have the same time, so both systems list them in the same order.
type relation struct {
	edgeType, from, to string
	uuids              bool
	edges              []workload.Edge
	label              func(workload.Edge) string // nil without labels
}

// table returns the name of the relation in PostgreSQL.
func (r *relation) table() string { return r.edgeType + "_edges" }

// idType returns the type of an ID in PostgreSQL.
func (r *relation) idType() string {
	if r.uuids {
		return "text"
	}
	return "bigint"
}

// idUnit names the kind of IDs in the size of a cell.
func (r *relation) idUnit() string {
	if r.uuids {
		return "UUIDs"
	}
	return "integers"
}

type dailyViews struct {
	note  int64
	day   time.Time
	views int64
}

var videoMetrics = []string{"plays", "shares", "skips"}

// valueOf returns the value of a counter, or of the metric with an index in videoMetrics.
func valueOf(id int64, metric int) int64 { return id>>metric%1000 + 1 }

// A group holds vertices of one type, in the forms that the systems need. A call then spends no time on its input.
type group struct {
	vertices []client.Vertex
	ids      []int64
	uuids    bool
	// degree is the mean length of the lists for which the group exists.
	degree int
}

func newGroup(vertexType string, ids []int64) group {
	g := group{ids: ids, vertices: make([]client.Vertex, len(ids))}
	for i, id := range ids {
		g.vertices[i] = client.V(vertexType, strconv.FormatInt(id, 10))
	}
	return g
}

// vertex returns the vertex of an input. The inputs cycle through the group.
func (g group) vertex(input int) client.Vertex { return g.vertices[input%len(g.ids)] }

// key returns the ID of the same vertex for PostgreSQL.
func (g group) key(input int) any {
	if g.uuids {
		return g.vertex(input).ID
	}
	return g.ids[input%len(g.ids)]
}

// page returns the n vertices of an input. The inputs cycle through pages that do not overlap.
func (g group) page(input, n int) group {
	first := input % (len(g.ids) / n) * n
	return g.slice(first, first+n)
}

func (g group) slice(from, to int) group {
	g.vertices = g.vertices[from:to]
	g.ids = g.ids[from:to]
	return g
}

// newIDs returns a function that gives each number an ID, which neither the data nor another such function has.
func (d *data) newIDs() func(int) int64 {
	const rangeBits = 32

	d.newRanges++
	first := d.newRanges << rangeBits
	space := d.ids.Space(1)
	return func(i int) int64 { return int64(space.ID(first + i)) }
}

// series returns the n IDs of an input. Those of different inputs do not overlap.
func series(id func(int) int64, input, n int) []int64 {
	ids := make([]int64, n)
	for i := range ids {
		ids[i] = id(input*n + i)
	}
	return ids
}

// A generator draws the sizes and the contents of the data from a seed.
type generator struct {
	*data
	rng   *rand.Rand
	scale float64
}

func newData(o Options) *data {
	d := &data{
		ids:       o.IDs,
		today:     time.Now().UTC().Truncate(day),
		likes:     relation{edgeType: "like", from: "user", to: "note"},
		follows:   relation{edgeType: "follow", from: "user", to: "user"},
		published: relation{edgeType: "published", from: "user", to: "note"},
		reactions: relation{edgeType: "reaction", from: "user", to: "note"},
		uuidLikes: relation{edgeType: "uuid_like", from: "member", to: "post", uuids: true},
	}
	g := generator{data: d, rng: rand.New(rand.NewPCG(o.Seed, 0)), scale: o.Scale}

	d.users = g.vertices("user", g.size(500_000, 4000))
	d.notes = g.vertices("note", g.size(40_000, 2000))
	d.videos = g.vertices("video", g.size(30_000, 1000))
	d.counters = g.vertices("counter", 1000)
	d.jobEdges = g.size(20_000, 100)

	active := d.users.ids[:max(len(d.users.ids)/10, 1000)]
	g.addLikes(active)
	g.addFollows(active)
	g.addAuthors(active)
	g.addReactions(active)
	g.addUUIDLikes()
	g.addViews()

	for _, r := range d.relations() {
		g.assignTimes(r.edges)
	}
	return d
}

func (d *data) relations() []*relation {
	return []*relation{&d.likes, &d.follows, &d.published, &d.reactions, &d.uuidLikes}
}

func (d *data) edges() (n int) {
	for _, r := range d.relations() {
		n += len(r.edges)
	}
	return n
}

// size returns a number within a fifth of typical, multiplied by the scale. It is at least least.
func (g generator) size(typical, least int) int {
	return max(int(float64(g.around(typical))*g.scale), least)
}

// around returns a number within a fifth of n.
func (g generator) around(n int) int { return n - n/5 + g.rng.IntN(2*(n/5)+1) }

func (g generator) vertices(vertexType string, n int) group {
	space := g.ids.Space(n)
	return newGroup(vertexType, series(func(rank int) int64 { return int64(space.ID(rank)) }, 0, n))
}

// link gives each vertex of a group about degree incoming edges from different members of a pool.
func (g generator) link(r *relation, vertices group, pool []int64, degree int) group {
	pool = slices.Clone(pool)
	before := len(r.edges)
	for _, id := range vertices.ids {
		for i := range g.around(degree) {
			j := i + g.rng.IntN(len(pool)-i)
			pool[i], pool[j] = pool[j], pool[i]
			r.edges = append(r.edges, workload.Edge{Src: uint64(pool[i]), Dst: uint64(id)})
		}
	}

	vertices.degree = (len(r.edges) - before) / len(vertices.ids)
	return vertices
}

func (g generator) addLikes(active []int64) {
	rest := g.notes
	take := func(n int) group {
		taken := rest.slice(0, n)
		rest = rest.slice(n, len(rest.ids))
		return taken
	}

	g.huge = g.link(&g.likes, take(1), g.users.ids, len(g.users.ids)*4/5)
	g.popular = g.link(&g.likes, take(smallPage), active, len(active)/3)
	g.medium = g.link(&g.likes, take(g.size(20, 2)), g.users.ids, largePage*3/2)
	g.ordinary = g.link(&g.likes, take(g.size(12_000, largePage)), active, 25)
	g.viewed = g.ordinary.slice(0, g.size(2000, 100))
}

func (g generator) addFollows(active []int64) {
	const heavy, light = 20, 50

	followed := active[heavy+light:]
	g.heavy = g.link(&g.follows, g.users.slice(0, heavy), followed, max(len(active)/10, 400))
	g.light = g.link(&g.follows, g.users.slice(heavy, heavy+light), followed, 200)

	// The groups are the followers, so their edges are outgoing.
	for i, e := range g.follows.edges {
		g.follows.edges[i] = workload.Edge{Src: e.Dst, Dst: e.Src}
	}
}

func (g generator) addAuthors(active []int64) {
	zipf := workload.NewZipf(len(active), 0.8)
	for _, note := range g.notes.ids {
		author := active[zipf.Draw(g.rng)]
		g.published.edges = append(g.published.edges, workload.Edge{Src: uint64(author), Dst: uint64(note)})
	}
}

func (g generator) addReactions(active []int64) {
	g.link(&g.reactions, g.viewed, active, 10)
	g.link(&g.reactions, g.huge, g.users.ids, max(len(g.users.ids)/10, 3*largePage))

	usual := []string{commonLabel, "fire", "laugh", "wow", "sad"}
	huge := uint64(g.huge.ids[0])
	rare := uint64(g.size(5000, 100))
	g.reactions.label = func(e workload.Edge) string {
		switch {
		case e.Dst != huge:
			return usual[e.Src%uint64(len(usual))]
		case e.Src%2 == 0:
			return commonLabel
		}
		return "tag" + strconv.FormatUint(e.Src/2%rare, 10)
	}
}

func (g generator) addUUIDLikes() {
	newMember := g.newIDs()
	posts := func(n, likes int) group {
		posts := group{ids: series(g.newIDs(), 0, n), uuids: true, degree: likes}
		for _, id := range posts.ids {
			posts.vertices = append(posts.vertices, client.V(g.uuidLikes.to, target.UUID(uint64(id))))
			for range likes {
				member := newMember(len(g.uuidLikes.edges))
				g.uuidLikes.edges = append(g.uuidLikes.edges, workload.Edge{Src: uint64(member), Dst: uint64(id)})
			}
		}
		return posts
	}

	g.cachedPosts = posts(g.size(20, 2), largePage)
	g.unreadShortPosts = posts(g.size(2000, 50), smallPage)
	g.unreadLongPosts = posts(g.size(120, 2*checkedInputs), largePage)
}

func (g generator) addViews() {
	for _, note := range g.viewed.ids {
		for age := 1; age <= historyDays; age++ {
			if g.rng.IntN(3) == 0 {
				g.views = append(g.views, dailyViews{note, g.daysAgo(age), 1 + g.rng.Int64N(100)})
			}
		}
	}
}

// assignTimes shuffles edges, and spreads them evenly over the history.
func (g generator) assignTimes(edges []workload.Edge) {
	g.rng.Shuffle(len(edges), func(i, j int) { edges[i], edges[j] = edges[j], edges[i] })

	start := g.daysAgo(historyDays).UnixMicro()
	step := (historyDays * day).Microseconds() / int64(len(edges))
	for i := range edges {
		edges[i].Time = start + int64(i)*step
	}
}

// daysAgo returns the start of an earlier day in UTC.
func (d *data) daysAgo(days int) time.Time { return d.today.AddDate(0, 0, -days) }
