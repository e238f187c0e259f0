package data

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// hasQuery holds the parsed arguments of "edge has".
type hasQuery struct {
	src         *lianav1.Vertex
	edgeType    string
	dsts        []*lianav1.Vertex
	consistency *lianav1.Consistency
}

func newEdgeHasCommand(env *cli.Env) *cobra.Command {
	flags := new(readFlags)
	cmd := &cobra.Command{
		Use:   "has SRC TYPE DST [DST...]",
		Short: "Check whether edges exist",
		Example: `  liana edge has user:42 like note:7
  liana edge has user:42 like note:7 note:8 comment:9 -o json`,
		Args: cobra.MinimumNArgs(3),
		RunE: func(cmd *cobra.Command, args []string) error {
			src, err := cli.ParseVertex("SRC", args[0])
			if err != nil {
				return err
			}
			dsts, err := parseVertices("DST", args[2:])
			if err != nil {
				return err
			}
			return printHasEdges(cmd.Context(), env, &hasQuery{src, args[1], dsts, flags.consistency})
		},
	}

	flags.register(cmd)
	return cmd
}

// printHasEdges prints whether each edge exists.
func printHasEdges(ctx context.Context, env *cli.Env, m *hasQuery) error {
	if len(m.dsts) == 1 {
		resp, err := env.Graph().HasEdge(ctx, &lianav1.HasEdgeRequest{
			Src:         m.src,
			Type:        m.edgeType,
			Dst:         m.dsts[0],
			Consistency: m.consistency,
		})
		if err != nil {
			return err
		}
		return env.Out.Messagef(resp, "%s\n", cli.YesNo(resp.GetExists()))
	}

	many := &lianav1.HasEdgesResponse{Exists: make([]bool, len(m.dsts))}
	var types []string
	for _, dst := range m.dsts {
		if !slices.Contains(types, dst.Type) {
			types = append(types, dst.Type)
			if err := m.readType(ctx, env, dst.Type, many); err != nil {
				return err
			}
		}
	}

	return env.Out.Message(many, func(w io.Writer) {
		fmt.Fprintln(w, "DST\tEXISTS")
		for i, exists := range many.GetExists() {
			fmt.Fprintf(w, "%s\t%s\n", cli.FormatVertex(m.dsts[i]), cli.YesNo(exists))
		}
	})
}

// readType checks the edges to the destinations of type dstType and stores the results in out. It sends the
// consistency token from the previous call, so that the final out.Token covers the reads of all types.
func (q *hasQuery) readType(ctx context.Context, env *cli.Env, dstType string, out *lianav1.HasEdgesResponse) error {
	request := &lianav1.HasEdgesRequest{
		Type:        q.edgeType,
		SrcType:     q.src.Type,
		SrcIds:      []string{q.src.Id},
		DstType:     dstType,
		Consistency: q.consistency,
	}
	if out.Token != "" {
		request.Consistency = &lianav1.Consistency{
			Level:          q.consistency.GetLevel(),
			Token:          out.Token,
			MaxStalenessMs: q.consistency.GetMaxStalenessMs(),
		}
	}

	var indexes []int
	for i, dst := range q.dsts {
		if dst.Type == dstType {
			indexes = append(indexes, i)
			request.DstIds = append(request.DstIds, dst.Id)
		}
	}

	resp, err := env.Graph().HasEdges(ctx, request)
	if err != nil {
		return err
	}
	if err := checkResults(len(resp.GetExists()), len(indexes)); err != nil {
		return err
	}

	for j, i := range indexes {
		out.Exists[i] = resp.GetExists()[j]
	}
	out.Token = resp.GetToken()
	return nil
}

// checkResults returns an error unless a batch read has one result per vertex.
func checkResults(results, vertices int) error {
	if results != vertices {
		return fmt.Errorf("the server returned %d results for %d vertices", results, vertices)
	}
	return nil
}
