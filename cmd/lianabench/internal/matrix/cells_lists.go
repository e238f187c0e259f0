package matrix

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/clients/go/client"
)

// A listRead reads the newest likers of each vertex of a group in turn.
type listRead struct {
	relation *relation
	vertices group
	size     int
}

// cell returns a cell without Liana's call.
func (l listRead) cell(b *Bench, feature, via string, cost cost) cell {
	return cell{
		feature: feature, via: via, size: counted(l.size, l.relation.idUnit()), cost: cost,
		alone: l.size == largePage, peer: b.sql(l.statement(), keysOf(l.vertices)),
	}
}

func (l listRead) statement() string {
	return fmt.Sprintf("SELECT src, created_at FROM %s WHERE dst = $1::%s ORDER BY created_at DESC LIMIT %d",
		l.relation.table(), l.relation.idType(), l.size)
}

// likersCall returns a call of the Go client that reads the first page of an incoming list.
func (b *Bench) likersCall(list func(input int) client.List, size int) call {
	return func(ctx context.Context, i int) (answer, error) {
		edges, _, err := b.liana.Client().ListEdges(ctx, list(i), client.Page{Size: size})
		return each(edges, func(e client.Edge) string { return row(e.Src.ID, e.Time) }), err
	}
}

func (b *Bench) goListCell(feature string, cost cost, l listRead) cell {
	c := l.cell(b, feature, "Go", cost)
	c.liana = b.likersCall(func(i int) client.List { return l.vertices.vertex(i).In(l.relation.edgeType) }, l.size)
	return c
}

// A jsonPage is a page of a list as the HTTP API and the CLI print it.
type jsonPage struct{ Edges []jsonEdge }

func (p jsonPage) likers() answer {
	return each(p.Edges, func(e jsonEdge) string { return row(e.Src.ID, e.Time) })
}

func (b *Bench) jsonListCell(l listRead) cell {
	request := func(i int) (path, body string) {
		v := l.vertices.vertex(i)
		return fmt.Sprintf("/v1/vertices/%s/%s/edges/%s?direction=IN&page_size=%d",
			v.Type, v.ID, l.relation.edgeType, l.size), ""
	}

	c := l.cell(b, "List", "JSON", serverCPU)
	c.liana = jsonCall(b, request, jsonPage.likers)
	return c
}

func (b *Bench) listCells() (cells []cell) {
	d := b.data
	for _, size := range []int{smallPage, largePage} {
		for _, l := range []listRead{{&d.likes, d.medium, size}, {&d.uuidLikes, d.cachedPosts, size}} {
			cells = append(cells, b.goListCell("List", goClientCPU, l), b.jsonListCell(l))
		}

		labeled := d.huge.vertex(0).In("reaction").WithLabel(commonLabel)
		cells = append(cells, cell{
			feature: "List by label", via: "Go", size: counted(size, "edges"), cost: serverCPU,
			alone: size == largePage,
			liana: b.likersCall(func(int) client.List { return labeled }, size),
			peer: b.sql(fmt.Sprintf(`SELECT src, created_at FROM reaction_edges WHERE dst = $1 AND label = '%s'
				ORDER BY created_at DESC LIMIT %d`, commonLabel, size), keysOf(d.huge)),
		})
	}
	return cells
}

// firstReadCells read data that Liana has not read since its start.
func (b *Bench) firstReadCells() (cells []cell) {
	d := b.data
	for _, posts := range []group{d.unreadShortPosts, d.unreadLongPosts} {
		c := b.goListCell("List, first read", serverCPU, listRead{&d.uuidLikes, posts, posts.degree})
		c.firstReads = len(posts.ids)
		cells = append(cells, c)
	}

	videos := d.videos.slice(cachedKeys, len(d.videos.ids))
	for half, depth := range []int{1, pipelineDepth} {
		unread := videos.page(half, len(videos.ids)/2)
		c := b.redisCell("HGETALL, first read", "HGETALL", unread, depth)
		c.firstReads = len(unread.ids) / depth
		cells = append(cells, c)
	}
	return cells
}
