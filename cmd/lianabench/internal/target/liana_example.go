package target

import (
	"context"
	"slices"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
)

// periodsSchema is examples/spring/liana-schema.yaml without the follows, which the workload does not use, and without
// the calendar, which a baseline at feature level 1 would refuse.
const periodsSchema = `vertices:
  - name: user
    metrics:
      - {name: likes_received, derived: {sum: like, over: published}}
      - {name: views_received, derived: {sum: views, over: published}}
  - name: note
    metrics: [{name: views, periods: {step: 1d, keep: 90d}}, {name: claps}]
edges:
  - {name: published, from: user, to: note}
  - {name: like, from: user, to: note, inverse: liked_by}
  - {name: favorite, from: user, to: note}
  - {name: bought, from: user, to: note}
  - {name: reaction, from: user, to: note, labels: many, allowed_labels: [heart, fire, laugh, wow, sad]}
rankings:
  - {name: hot_notes, count: liked_by, window: 24h}
  - {name: most_viewed, metric: views, window: 7d}
`

// exampleSchema is like periodsSchema, but keeps only the total views of each note.
const exampleSchema = `vertices:
  - name: user
    metrics: [{name: likes_received, derived: {sum: like, over: published}}]
  - name: note
    metrics: [{name: views}, {name: claps}]
edges:
  - {name: published, from: user, to: note}
  - {name: like, from: user, to: note, inverse: liked_by}
  - {name: favorite, from: user, to: note}
  - {name: bought, from: user, to: note}
  - {name: reaction, from: user, to: note, labels: many, allowed_labels: [heart, fire, laugh, wow, sad]}
rankings:
  - {name: hot_notes, count: liked_by, window: 24h}
`

// These are names in exampleSchema.
const (
	reactionType = "reaction"
	clapsMetric  = "claps"
	totalMetric  = "likes_received"
	rankingName  = "hot_notes"
)

// loadExample loads the data of the "example" workload other than the likes.
func (s *lianaServer) loadExample(ctx context.Context, m *workload.Mix) error {
	if err := s.loadEdges(ctx, publishedType, m.Authors); err != nil {
		return err
	}
	if err := s.loadEdges(ctx, favoriteType, m.Favorites); err != nil {
		return err
	}
	if err := s.loadEdges(ctx, reactionType, m.Reactions); err != nil {
		return err
	}

	ids := idFormat{s.opts.UUIDs}
	var increments []client.Increment
	for id, n := range m.InitialNotes() {
		if n.Views > 0 {
			note := ids.vertex(noteType, id)
			increments = append(increments,
				client.Increment{Counter: note.Metric(viewsMetric), Delta: n.Views},
				client.Increment{Counter: note.Metric(clapsMetric), Delta: n.Claps})
		}
	}

	for batch := range slices.Chunk(increments, 1000) {
		if _, err := s.conns[0].BatchIncrBy(ctx, batch); err != nil {
			return err
		}
	}
	return nil
}

// lianaExample implements ExampleSession with the calls of the example's LikeController. A user's session
// covers that user's likes and reactions. A view has no user, and is counted outside the session.
type lianaExample struct {
	*lianaSession
	query  client.VertexQuery
	labels []string // indexed by workload.Label
}

func newLianaExample(s *lianaSession) *lianaExample {
	var labels []string
	for label := range workload.NumLabels {
		labels = append(labels, label.String())
	}

	query := client.VertexQuery{
		Counts:         []client.ListKind{client.In(likeType), client.In(favoriteType)},
		TopLabels:      []client.ListTop{client.In(reactionType).Top(len(labels))},
		Metrics:        []string{viewsMetric, clapsMetric},
		ViewerEdges:    []string{likeType, favoriteType, reactionType},
		IncludeDetails: true,
	}
	return &lianaExample{lianaSession: s, query: query, labels: labels}
}

func (l *lianaExample) Feed(ctx context.Context, viewer uint64, notes []uint64, page []workload.Note) error {
	session, me := l.resume(viewer)
	l.query.Viewer = me
	data, err := session.GetVertices(ctx, l.noteVertices(notes), l.query)
	if err != nil {
		return err
	}

	for i, d := range data {
		page[i] = workload.Note{
			Likes:     d.Count(0),
			Favorites: d.Count(1),
			Views:     d.Metric(0),
			Claps:     d.Metric(1),
			Liked:     d.ViewerHas(0),
			Favorited: d.ViewerHas(1),
		}
		for label, count := range d.TopLabels(0) {
			page[i].Reactions[slices.Index(l.labels, label)] = count
		}
		for _, label := range d.ViewerEdge(2).Labels {
			page[i].OwnReactions |= 1 << slices.Index(l.labels, label)
		}
	}
	return nil
}

func (l *lianaExample) CountView(ctx context.Context, note uint64) (int64, error) {
	r, err := l.client.IncrBy(ctx, l.ids.vertex(noteType, note).Metric(viewsMetric), 1)
	return r.Value, err
}

func (l *lianaExample) ToggleReaction(ctx context.Context, e workload.Edge, label workload.Label) (bool, error) {
	session, me := l.resume(e.Src)
	edge := client.E(me, reactionType, l.ids.vertex(noteType, e.Dst))
	r, err := session.ToggleEdge(ctx, edge.WithLabels(label.String()))
	if err != nil {
		return false, err
	}

	l.cookies.tokens.Store(e.Src, session.Token())
	return r.Created, nil
}

func (l *lianaExample) AuthorTotal(ctx context.Context, author uint64) (int64, error) {
	return l.client.GetCounter(ctx, l.ids.vertex(userType, author).Metric(totalMetric))
}

func (l *lianaExample) Ranking(ctx context.Context) ([]RankedNote, error) {
	return l.ranking(ctx, rankingName)
}

func (l *lianaExample) ranking(ctx context.Context, name string) ([]RankedNote, error) {
	ranking, err := l.client.GetRanking(ctx, name, workload.RankingSize)
	if err != nil {
		return nil, err
	}

	notes := make([]RankedNote, len(ranking.Entries))
	for i, e := range ranking.Entries {
		id, err := l.ids.parse(e.Vertex.ID)
		if err != nil {
			return nil, err
		}
		notes[i] = RankedNote{ID: id, Count: e.Count}
	}
	return notes, nil
}

// lianaPeriods implements PeriodsSession with the calls of the example's Statistics.
type lianaPeriods struct{ *lianaExample }

func (l lianaPeriods) AuthorSums(ctx context.Context, author uint64) (likes, views int64, err error) {
	user := l.ids.vertex(userType, author)
	sums, err := l.client.GetCounters(ctx, []client.Counter{user.Metric(totalMetric), user.Metric("views_received")})
	if err != nil {
		return 0, 0, err
	}
	return sums[0].Value, sums[1].Value, nil
}

func (l lianaPeriods) MostViewed(ctx context.Context) ([]RankedNote, error) {
	return l.ranking(ctx, "most_viewed")
}

func (l lianaPeriods) RecentViews(ctx context.Context, note uint64) (int64, error) {
	window := client.MetricWindow{Metric: viewsMetric, Last: rankedDays * 24 * time.Hour}
	sum, err := l.client.GetMetricWindow(ctx, l.ids.vertex(noteType, note), window)
	return sum.Value, err
}
