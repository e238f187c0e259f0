package matrix

import (
	"context"
	"encoding/json"
	"fmt"

	"github.com/lianadb/liana/clients/go/client"
)

// feedCells read something about each vertex of a page.
func (b *Bench) feedCells() (cells []cell) {
	d := b.data
	for _, size := range []int{smallPage, 100} {
		cells = append(cells, b.goFeedCell(size), b.jsonFeedCell(size))
	}

	newNote := d.newIDs()
	return append(cells,
		b.windowsCell("Windows of viewed notes", func(i int) group { return d.viewed.page(i, smallPage) }),
		b.windowsCell("Windows of unviewed notes", func(i int) group {
			return newGroup("note", series(newNote, i, smallPage))
		}),

		b.hasEdgesCell(counted(smallPage, "notes"), d.heavy, 1, d.popular, smallPage),
		b.hasEdgesCell(counted(largePage, "notes"), d.heavy, 1, d.notes.slice(0, largePage), largePage),
		b.hasEdgesCell(counted(largePage, "users"), d.users.slice(0, 4*largePage), largePage, d.popular, 1),
	)
}

// feedCell returns a cell without Liana's call. A feed has the likes and views of each note, and the viewer's like.
func (b *Bench) feedCell(via string, cost cost, size int) cell {
	const statement = `SELECT likes, views, (SELECT count(*) FROM like_edges WHERE src = $1 AND dst = note)
		FROM unnest($2::bigint[]) note, LATERAL (SELECT likes, views FROM notes WHERE id = note OFFSET 0) counts`

	d := b.data
	return cell{
		feature: "Feed", via: via, size: counted(size, "notes"), cost: cost,
		peer: b.sql(statement, func(i int) []any { return []any{d.light.key(i), d.viewed.page(i, size).ids} }),
	}
}

// bit formats a truth value as PostgreSQL counts it.
func bit(set bool) string {
	if set {
		return "1"
	}
	return "0"
}

func (b *Bench) goFeedCell(size int) cell {
	feed := client.VertexQuery{
		Counts: []client.ListKind{client.In("like")}, Metrics: []string{"views"}, ViewerEdges: []string{"like"},
	}

	c := b.feedCell("Go", goClientCPU, size)
	c.liana = func(ctx context.Context, i int) (answer, error) {
		query := feed
		query.Viewer = b.data.light.vertex(i)
		notes, err := b.liana.Client().GetVertices(ctx, b.data.viewed.page(i, size).vertices, query)
		return each(notes, func(n client.VertexData) string {
			return row(n.Count(0), n.Metric(0), bit(n.ViewerHas(0)))
		}), err
	}
	return c
}

// A jsonFeed has one column of each kind.
type jsonFeed struct {
	Counts, Metrics [1]struct{ Values []string }
	ViewerEdges     [1]struct{ Exists []bool } `json:"viewer_edges"`
}

func (f jsonFeed) rows() (rows []string, _ error) {
	likes, views, liked := f.Counts[0].Values, f.Metrics[0].Values, f.ViewerEdges[0].Exists
	for i := range min(len(likes), len(views), len(liked)) {
		rows = append(rows, row(likes[i], views[i], bit(liked[i])))
	}
	return rows, nil
}

func (b *Bench) jsonFeedCell(size int) cell {
	request := func(i int) (path, body string) {
		ids, _ := json.Marshal(b.data.viewed.page(i, size).ids) // Integers always have an encoding.
		return "/v1/vertices:batchGet", fmt.Sprintf(`{"vertices":{"types":["note"],"ids":%s},`+
			`"counts":[{"type":"liked_by"}],"metrics":["views"],"viewer":{"type":"user","id":%q},`+
			`"viewer_edges":["like"]}`, ids, b.data.light.vertex(i).ID)
	}

	c := b.feedCell("JSON", serverCPU, size)
	c.liana = jsonCall(b, request, func(f jsonFeed) answer { return f.rows })
	return c
}

// windowsCell sums the views of the whole history for each note of a page.
func (b *Bench) windowsCell(feature string, page func(input int) group) cell {
	const statement = `SELECT (
			SELECT coalesce(sum(views), 0)::bigint FROM daily_views WHERE note = id AND day >= $2 AND day < $3)
		FROM unnest($1::bigint[]) id`

	window := client.MetricWindow{Metric: "views", Since: b.data.daysAgo(historyDays), Until: b.data.today}
	query := client.VertexQuery{MetricWindows: []client.MetricWindow{window}}

	return cell{
		feature: feature, via: "Go", size: fmt.Sprintf("%d notes, %d days", smallPage, historyDays), cost: serverCPU,
		liana: func(ctx context.Context, i int) (answer, error) {
			notes, err := b.liana.Client().GetVertices(ctx, page(i).vertices, query)
			return each(notes, func(n client.VertexData) string { return row(n.MetricWindow(0).Value) }), err
		},
		peer: b.sql(statement, func(i int) []any { return []any{page(i).ids, window.Since, window.Until} }),
	}
}

// hasEdgesCell looks up the like of each user of a page for each note of a page.
func (b *Bench) hasEdgesCell(size string, users group, userCount int, notes group, noteCount int) cell {
	// With ANY, the planner could choose to scan all likers of the note.
	const statementForUsers = `SELECT id, $2::bigint FROM unnest($1::bigint[]) id
		WHERE EXISTS (SELECT FROM like_edges WHERE src = id AND dst = $2 OFFSET 0)`
	const statementForNotes = "SELECT src, dst FROM like_edges WHERE src = $1 AND dst = ANY ($2)"

	peer := b.sql(statementForUsers, func(i int) []any { return []any{users.page(i, userCount).ids, notes.key(i)} })
	if noteCount > 1 {
		peer = b.sql(statementForNotes, func(i int) []any { return []any{users.key(i), notes.page(i, noteCount).ids} })
	}

	liana := func(ctx context.Context, i int) (answer, error) {
		var likes []client.Edge
		for _, user := range users.page(i, userCount).vertices {
			for _, note := range notes.page(i, noteCount).vertices {
				likes = append(likes, client.E(user, "like", note))
			}
		}

		exists, err := b.liana.Client().HasEdges(ctx, likes)
		return func() (rows []string, _ error) {
			for n, like := range likes {
				if exists[n] {
					rows = append(rows, row(like.Src.ID, like.Dst.ID))
				}
			}
			return rows, nil
		}, err
	}

	return cell{
		feature: "HasEdges", via: "Go", size: size, cost: serverCPU, liana: liana, peer: peer,
		alone: userCount*noteCount == largePage, unordered: true,
	}
}
