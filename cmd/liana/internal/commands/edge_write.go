package commands

import (
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// edgeWrite holds the arguments of a command that writes one edge.
type edgeWrite struct {
	writeFlags
	waitFlag         waitFlag
	count, allow1970 bool
	time             string
	properties       []string
	quota            cli.QuotaFlag

	// The parse method sets these fields.
	edge *lianav1.Edge
	wait lianav1.Wait
}

// register adds the common flags to cmd, and makes it parse its arguments before it runs.
func (w *edgeWrite) register(cmd *cobra.Command) {
	cmd.Args, cmd.PreRunE = cobra.ExactArgs(3), w.parse
	w.waitFlag.register(cmd)
	w.writeFlags.register(cmd)
	cmd.Flags().BoolVar(&w.count, "count", false, "also print the number of edges of this type that point to DST")
}

func (w *edgeWrite) registerContent(cmd *cobra.Command) {
	cmd.Flags().StringVar(&w.time, "time", "", "timestamp to store with the edge (default: the server's current time)")
	cmd.Flags().StringArrayVar(&w.properties, "prop", nil, "property as name=value; may be repeated")
	addAllow1970Flag(&w.allow1970, cmd)
}

func (w *edgeWrite) registerQuota(cmd *cobra.Command) {
	cmd.Flags().Var(&w.quota, "quota",
		"quota as NAME=LIMIT/PERIOD: likes=100/1d lets SRC add 100 edges per day; "+cli.QuotaZoneHelp)
}

// parse builds the edge from the arguments SRC TYPE DST and the flags.
func (w *edgeWrite) parse(_ *cobra.Command, args []string) error {
	src, dst, err := parseEndpoints(args)
	if err != nil {
		return err
	}
	w.edge = &lianav1.Edge{Src: src, Type: args[1], Dst: dst}
	// The server resolves "now", so that a retry with the same request ID has the same arguments.
	if w.time != "" && w.time != "now" {
		if w.edge.Time, err = cli.ParseEdgeTime("--time", w.time, time.Now()); err != nil {
			return err
		}
	}
	if err := cli.Reject1970("--time", w.edge.Time, w.allow1970); err != nil {
		return err
	}
	if w.edge.Properties, err = cli.ParseProperties(w.properties); err != nil {
		return err
	}
	if w.wait, err = w.waitFlag.wait(); w.count && w.wait == lianav1.Wait_FORWARD {
		return cli.Usagef("--count and --wait forward cannot be used together")
	}
	return err
}

type edgeWriteResponse interface {
	proto.Message
	GetToken() string
}

// print prints the result of a write. The table has the given header and row, followed by columns
// for the edge count, if requested, and the consistency token.
func (w *edgeWrite) print(env *cli.Env, resp edgeWriteResponse, header, row string, count *uint64) error {
	if w.count {
		text := "unavailable"
		if count != nil {
			text = strconv.FormatUint(*count, 10)
		}
		header, row = header+"\tCOUNT", row+"\t"+text
	}
	return env.Out.Message(resp, func(out io.Writer) {
		fmt.Fprintf(out, "%s\tTOKEN\n%s\t%s\n", header, row, resp.GetToken())
	})
}

func newEdgeAddCommand(env *cli.Env) *cobra.Command {
	w := new(edgeWrite)
	var upsert bool
	cmd := &cobra.Command{
		Use:   "add SRC TYPE DST",
		Short: "Add an edge if it does not exist",
		Example: `  liana edge add user:42 like note:7
  liana edge add user:42 like note:7 --time 2013-09-01T12:00:00Z --prop device=phone
  liana edge add user:42 like note:7 --count --quota likes=100/1d --request-id tap-1
  liana edge add user:42 like note:7 --upsert --prop reaction=heart`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := env.Graph().AddEdge(cmd.Context(), &lianav1.AddEdgeRequest{
				Edge: w.edge, Wait: w.wait, Token: w.token, RequestId: w.requestID, ReturnCount: w.count,
				Quota: w.quota.Quota, Upsert: upsert, Allow1970: w.allow1970,
			})
			if err != nil {
				return err
			}
			if upsert {
				return w.print(env, resp, "CHANGED\tCREATED", yesNo(resp.Changed)+"\t"+yesNo(resp.Created), resp.Count)
			}
			return w.print(env, resp, "CHANGED", yesNo(resp.Changed), resp.Count)
		},
	}
	w.register(cmd)
	w.registerContent(cmd)
	w.registerQuota(cmd)
	cmd.Flags().BoolVar(&upsert, "upsert", false, "if the edge exists, replace its time and properties")
	return cmd
}

func newEdgeUpdateCommand(env *cli.Env) *cobra.Command {
	w := new(edgeWrite)
	cmd := &cobra.Command{
		Use:   "update SRC TYPE DST",
		Short: "Replace the time and properties of an existing edge",
		Long: `Replace the time and properties of an existing edge. Both are always replaced: without
--time the time becomes the current time, and without --prop all properties are removed.`,
		Example: `  liana edge update user:42 like note:7 --time now --prop device=tablet`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := env.Graph().UpdateEdge(cmd.Context(), &lianav1.UpdateEdgeRequest{
				Edge: w.edge, Wait: w.wait, Token: w.token, RequestId: w.requestID, ReturnCount: w.count,
				Allow1970: w.allow1970,
			})
			if err != nil {
				return err
			}
			return w.print(env, resp, "CHANGED", yesNo(resp.Changed), resp.Count)
		},
	}
	w.register(cmd)
	w.registerContent(cmd)
	return cmd
}

func newEdgeDeleteCommand(env *cli.Env) *cobra.Command {
	w := new(edgeWrite)
	cmd := &cobra.Command{
		Use:     "delete SRC TYPE DST",
		Short:   "Delete an edge if it exists",
		Example: `  liana edge delete user:42 like note:7`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := env.Graph().DeleteEdge(cmd.Context(), &lianav1.DeleteEdgeRequest{
				Src: w.edge.Src, Type: w.edge.Type, Dst: w.edge.Dst,
				Wait: w.wait, Token: w.token, RequestId: w.requestID, ReturnCount: w.count,
			})
			if err != nil {
				return err
			}
			return w.print(env, resp, "CHANGED", yesNo(resp.Changed), resp.Count)
		},
	}
	w.register(cmd)
	return cmd
}

func newEdgeToggleCommand(env *cli.Env) *cobra.Command {
	w := new(edgeWrite)
	cmd := &cobra.Command{
		Use:   "toggle SRC TYPE DST",
		Short: "Delete an edge if it exists, and add it otherwise",
		Long: `Atomically delete an edge if it exists, and add it otherwise. The output says whether the edge
exists afterward. --time, --prop and --quota apply only if the edge is added.`,
		Example: `  liana edge toggle user:42 favorite note:7
  liana edge toggle user:42 like note:7 --count --request-id tap-2`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := env.Graph().ToggleEdge(cmd.Context(), &lianav1.ToggleEdgeRequest{
				Edge: w.edge, Wait: w.wait, Token: w.token, RequestId: w.requestID, ReturnCount: w.count,
				Quota:     w.quota.Quota,
				Allow1970: w.allow1970,
			})
			if err != nil {
				return err
			}
			return w.print(env, resp, "EXISTS", yesNo(resp.Exists), resp.Count)
		},
	}
	w.register(cmd)
	w.registerContent(cmd)
	w.registerQuota(cmd)
	return cmd
}
