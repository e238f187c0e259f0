package target

import (
	"context"
	"strconv"
	"time"

	"github.com/lianadb/liana/clients/go/client"
	"github.com/lianadb/liana/cmd/lianabench/internal/workload"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// linksSchema declares the types of the "links" workload. The others are those that a readiness check reads.
const linksSchema = `
vertices:
  - {name: user}
  - {name: note}
edges:
  - {name: like, from: user, to: note}
  - {name: link0, from: user, to: user}
  - {name: link1, from: user, to: user}
`

// LinkType returns the edge type for a workload.Link.Type.
func LinkType(t int) string { return [workload.LinkTypes]string{"link0", "link1"}[t] }

// LinkVertex returns the vertex for an ID of a workload.Link.
func LinkVertex(id uint64) client.Vertex { return client.V(userType, lianav1.FormatID(id)) }

// lianaLinks implements LinkStore with the typed Go client.
type lianaLinks struct{ client *client.Client }

func linkEdge(l workload.Link) client.Edge {
	return client.E(LinkVertex(l.Src), LinkType(l.Type), LinkVertex(l.Dst))
}

func linkProperties(l workload.Link) map[string]string {
	return map[string]string{"d": l.Data, "v": "0"}
}

func appendLink(page []workload.Link, list workload.Link, e *client.Edge) (_ []workload.Link, err error) {
	list.Time = e.Time.UnixMicro()
	list.Data = e.Properties["d"]
	list.Dst, err = strconv.ParseUint(e.Dst.ID, 10, 64)
	return append(page, list), err
}

func (s lianaLinks) AddLinks(ctx context.Context, links []workload.Link) error {
	batch := make([]client.Mutation, len(links))
	for i, l := range links {
		batch[i] = client.Mutation{Op: client.Add, Edge: linkEdge(l)}
		batch[i].Edge.Time = time.UnixMicro(l.Time)
		batch[i].Edge.Properties = linkProperties(l)
	}

	_, err := s.client.MutateEdges(ctx, batch)
	return err
}

func (s lianaLinks) FinishLoad(context.Context) error { return nil }

func (s lianaLinks) PutLink(ctx context.Context, link workload.Link) error {
	e := linkEdge(link)
	e.Properties = linkProperties(link)
	_, err := s.client.AddEdge(ctx, e, client.WithUpsert())
	return err
}

func (s lianaLinks) DeleteLink(ctx context.Context, link workload.Link) error {
	_, err := s.client.DeleteEdge(ctx, linkEdge(link))
	return err
}

func (s lianaLinks) CountLinks(ctx context.Context, list workload.Link) (int64, error) {
	return s.client.CountEdges(ctx, LinkVertex(list.Src).Out(LinkType(list.Type)))
}

func (s lianaLinks) GetLinks(
	ctx context.Context, list workload.Link, dsts []uint64, page []workload.Link,
) ([]workload.Link, error) {
	edges := make([]client.Edge, len(dsts))
	for i, dst := range dsts {
		list.Dst = dst
		edges[i] = linkEdge(list)
	}

	found, err := s.client.GetEdges(ctx, edges)
	for _, e := range found {
		if e != nil && err == nil {
			page, err = appendLink(page, list, e)
		}
	}
	return page, err
}

func (s lianaLinks) ListLinks(ctx context.Context, list workload.Link, page []workload.Link) ([]workload.Link, error) {
	selected := LinkVertex(list.Src).Out(LinkType(list.Type))
	if list.Time != 0 {
		selected.Until = time.UnixMicro(list.Time)
	}

	// A page also ends at a size in bytes, so a list may need more than one call.
	for next := (client.Page{Size: workload.LinkPageSize}); next.Size > 0; {
		edges, token, err := s.client.ListEdges(ctx, selected, next)
		for i := 0; err == nil && i < len(edges); i++ {
			page, err = appendLink(page, list, &edges[i])
		}
		if err != nil {
			return page, err
		}
		if token == "" {
			return page, nil
		}

		next = client.Page{Size: next.Size - len(edges), Token: token}
	}
	return page, nil
}
