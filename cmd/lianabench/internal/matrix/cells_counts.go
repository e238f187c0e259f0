package matrix

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/clients/go/client"
)

// countCells read counts other than those of a feed.
func (b *Bench) countCells() []cell {
	d := b.data
	return []cell{
		b.topLabelsCell("few labels", d.viewed),
		b.topLabelsCell("many labels", d.huge),
		b.rankingCell(smallPage),
		b.rankingCell(largePage),
		b.seriesCell(7),
		b.seriesCell(historyDays),
		b.windowCountCell(d.viewed),
		b.windowCountCell(d.huge),
	}
}

func (b *Bench) topLabelsCell(size string, notes group) cell {
	return cell{
		feature: "Top 5 labels", via: "Go", size: size, cost: serverCPU,
		liana: func(ctx context.Context, i int) (answer, error) {
			labels, err := b.liana.Client().TopLabels(ctx, notes.vertex(i).In("reaction"), 5)
			return each(labels.Top, func(l client.LabelCount) string { return row(l.Label, l.Count) }), err
		},
		peer: b.sql("SELECT label, n FROM label_counts WHERE dst = $1 ORDER BY n DESC, label LIMIT 5", keysOf(notes)),
	}
}

func (b *Bench) rankingCell(size int) cell {
	return cell{
		feature: "Ranking", via: "Go", size: counted(size, "notes"), cost: serverCPU, alone: size == largePage,
		liana: func(ctx context.Context, _ int) (answer, error) {
			ranking, err := b.liana.Client().GetRanking(ctx, "most_liked", size)
			return each(ranking.Entries, func(r client.RankedVertex) string { return row(r.Vertex.ID, r.Count) }), err
		},
		peer: b.sql(fmt.Sprintf("SELECT id, likes FROM notes ORDER BY likes DESC, id LIMIT %d", size), keysOf()),
	}
}

// seriesCell reads the views of each day. PostgreSQL omits the days without views.
func (b *Bench) seriesCell(days int) cell {
	d := b.data
	window := client.MetricWindow{Metric: "views", Since: d.daysAgo(days), Until: d.today}

	liana := func(ctx context.Context, i int) (answer, error) {
		sum, err := b.liana.Client().GetMetricPeriods(ctx, d.viewed.vertex(i), window)
		return func() (rows []string, _ error) {
			for n, views := range sum.Periods {
				if views != 0 {
					rows = append(rows, row(d.daysAgo(days-n), views))
				}
			}
			return rows, nil
		}, err
	}

	return cell{
		feature: "Series of views", via: "Go", size: counted(days, "days"), cost: serverCPU, liana: liana,
		peer: b.sql("SELECT day, views FROM daily_views WHERE note = $1 AND day >= $2 AND day < $3 ORDER BY day",
			func(i int) []any { return []any{d.viewed.key(i), window.Since, window.Until} }),
	}
}

// windowCountCell counts the likes of the last 30 days.
func (b *Bench) windowCountCell(notes group) cell {
	since := b.data.daysAgo(30)
	return cell{
		feature: "Count in a window", via: "Go", size: counted(notes.degree, "likes"), cost: serverCPU,
		liana: func(ctx context.Context, i int) (answer, error) {
			list := notes.vertex(i).In("like")
			list.Since = since
			n, err := b.liana.Client().CountEdges(ctx, list)
			return single(n), err
		},
		peer: b.sql("SELECT count(*) FROM like_edges WHERE dst = $1 AND created_at >= $2",
			func(i int) []any { return []any{notes.key(i), since} }),
	}
}
