package data

import (
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// edgeWrite holds the arguments of a command that writes one edge.
type edgeWrite struct {
	writeFlags
	ackFlag                    cmdutil.AckFlag
	count, allow1970, allowOld bool
	time, expireAt             string
	properties, labels         []string
	conditions                 []*lianav1.Condition
	quota                      cli.QuotaFlag

	// The parse method sets these fields.
	edge *lianav1.Edge
	wait lianav1.Wait
}

// register adds the common flags to cmd, and makes it parse its arguments before it runs.
func (w *edgeWrite) register(cmd *cobra.Command) {
	cmd.Args = cobra.ExactArgs(3)
	cmd.PreRunE = w.parse

	w.ackFlag.Register(cmd)
	w.writeFlags.register(cmd)
	cmd.Flags().BoolVar(&w.count, "return-count", false,
		"also print the number of edges of this type that point to DST")
	cmd.Flags().StringVar(&w.time, "time", "", "timestamp of the write (default: the server's current time)")
	cmdutil.AddAllow1970Flag(&w.allow1970, cmd)
	cmd.Flags().StringArrayVar(&w.labels, "label", nil,
		`label of the edge; a comma is part of the label, so repeat the flag to give several ("labels: many" only)`)

	const reversed = "; an inverse name or TYPE:in checks from DST to SRC; may be repeated"
	cmd.Flags().Func("if-exists", "fail unless an edge of this `type` leads from SRC to DST"+reversed,
		func(text string) error { return w.addCondition(text, false) })
	cmd.Flags().Func("if-absent", "fail if an edge of this `type` leads from SRC to DST"+reversed,
		func(text string) error { return w.addCondition(text, true) })

	if cmd.Name() == "add" || cmd.Name() == "delete" { // A type with conflicts.by_time rejects the other writes.
		cmd.Flags().BoolVar(&w.allowOld, "allow-old", false,
			"accept a --time that is older than the type's conflicts.by_time period; use it only to load history")
	}
}

func (w *edgeWrite) addCondition(text string, absent bool) error {
	name, dir, rest := cutDirection(text)
	if len(rest) > 0 {
		return errors.New("want TYPE or TYPE:in, such as block:in")
	}
	w.conditions = append(w.conditions,
		&lianav1.Condition{Type: name, Reverse: dir == lianav1.Direction_IN, Absent: absent})
	return nil
}

func (w *edgeWrite) registerContent(cmd *cobra.Command) {
	cmd.Flags().StringArrayVar(&w.properties, "prop", nil, "property as name=value; may be repeated")
	cmd.Flags().StringVar(&w.expireAt, "expire-at", "",
		"time at which the edge is deleted, such as +1h or 2030-01-01 in UTC (default: after the type's ttl, or never)")
}

func (w *edgeWrite) registerQuota(cmd *cobra.Command) {
	cmd.Flags().Var(&w.quota, "quota",
		"quota as NAME=LIMIT/PERIOD: likes=100/1d lets SRC add an edge or a label 100 times per day; "+
			cli.QuotaZoneHelp)
}

// parse builds the edge from the arguments SRC TYPE DST and the flags.
func (w *edgeWrite) parse(cmd *cobra.Command, args []string) error {
	src, dst, err := parseEndpoints(args)
	if err != nil {
		return err
	}

	w.edge = &lianav1.Edge{Src: src, Type: args[1], Dst: dst, Labels: w.labels}
	if w.edge.ExpireAt, err = parseExpiry(w.expireAt); err != nil {
		return err
	}

	parseTime := cli.ParseEdgeTime
	if cmd.Name() == "delete" {
		parseTime = cli.ParseExactTime
	}
	// The server resolves "now", so that a retry with the same request ID has the same arguments.
	if w.time != "" && w.time != "now" {
		if w.edge.Time, err = parseTime("--time", w.time, time.Now()); err != nil {
			return err
		}
	}
	if err := cli.Reject1970("--time", w.edge.Time, w.allow1970); err != nil {
		return err
	}

	if w.edge.Properties, err = cli.ParseProperties(w.properties); err != nil {
		return err
	}

	if w.wait, err = w.ackFlag.Wait(); err != nil {
		return err
	}
	if w.count && w.wait == lianav1.Wait_FORWARD {
		return cli.Usagef("--return-count and --ack forward cannot be used together")
	}
	return nil
}

type edgeWriteResponse interface {
	proto.Message
	GetPreviousLabel() string
}

// print prints the result of a write. The table has the given header and row, followed by columns
// for the previous label, if labels are involved, the edge count, if requested, and the status of the
// quota, if any. Only JSON output has the consistency token.
func (w *edgeWrite) print(env *cli.Env, resp edgeWriteResponse, header, row string, count *uint64) error {
	if label := resp.GetPreviousLabel(); label != "" {
		header, row = header+"\tPREVIOUS", row+"\t"+formatLabels(label)
	} else if len(w.labels) > 0 {
		header += "\tPREVIOUS"
		row += "\t-"
	}
	if w.count {
		text := "unavailable"
		if count != nil {
			text = strconv.FormatUint(*count, 10)
		}
		header += "\tCOUNT"
		row += "\t" + text
	}
	if resp, ok := resp.(interface{ GetQuota() *lianav1.QuotaStatus }); ok {
		header, row = cli.AppendQuotaColumns(header, row, resp.GetQuota())
	}
	return env.Out.Messagef(resp, "%s\n%s\n", header, row)
}

func newEdgeAddCommand(env *cli.Env) *cobra.Command {
	w := new(edgeWrite)
	var upsert bool
	cmd := &cobra.Command{
		Use:   "add SRC TYPE DST",
		Short: "Add an edge if it does not exist",
		Long: `Add an edge if it does not exist. An existing edge changes only with --upsert, or if its type
declares "conflicts". If the type declares "labels: many", an existing edge gains the given labels.`,
		Example: `  liana edge add user:42 like note:7
  liana edge add user:42 like note:7 --time 2013-09-01T12:00:00Z --prop device=phone
  liana edge add user:42 like note:7 --return-count --quota likes=100/1d --request-id tap-1
  liana edge add user:42 vote note:7 --upsert --label up
  liana edge add user:42 reaction note:7 --label heart --label fire
  liana edge add user:42 mute user:43 --expire-at +1h
  liana edge add user:42 follow user:43 --if-absent block:in`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := env.Graph().AddEdge(cmd.Context(), &lianav1.AddEdgeRequest{
				Edge:        w.edge,
				Wait:        w.wait,
				Token:       w.token,
				RequestId:   w.requestID,
				ReturnCount: w.count,
				Quota:       w.quota.Quota,
				Upsert:      upsert,
				Allow1970:   w.allow1970,
				Conditions:  w.conditions,
				AllowOld:    w.allowOld,
			})
			if err != nil {
				return err
			}

			if upsert {
				row := cli.YesNo(resp.Changed) + "\t" + cli.YesNo(resp.Created)
				return w.print(env, resp, "CHANGED\tCREATED", row, resp.Count)
			}
			return w.print(env, resp, "CHANGED", cli.YesNo(resp.Changed), resp.Count)
		},
	}

	w.register(cmd)
	w.registerContent(cmd)
	w.registerQuota(cmd)
	cmd.Flags().BoolVar(&upsert, "upsert", false, "if the edge exists, replace its time, properties, labels and expiry")
	return cmd
}

// updateMask returns the fields that the flags of "edge update" name. unset is the value of --unset.
func updateMask(cmd *cobra.Command, unset []string) (mask []lianav1.EdgeField, _ error) {
	for _, name := range unset {
		if name != "properties" && name != "labels" && name != "expiry" {
			return nil, cli.Usagef("--unset: want properties, labels or expiry, got %q", name)
		}
	}

	for _, f := range []struct {
		field      lianav1.EdgeField
		name, flag string
	}{
		{lianav1.EdgeField_TIME, "time", "time"},
		{lianav1.EdgeField_PROPERTIES, "properties", "prop"},
		{lianav1.EdgeField_LABELS, "labels", "label"},
		{lianav1.EdgeField_EXPIRE_AT, "expiry", "expire-at"},
	} {
		isSet := cmd.Flags().Changed(f.flag)
		isUnset := slices.Contains(unset, f.name)
		if isSet && isUnset {
			return nil, cli.Usagef("--%s and --unset %s cannot be used together", f.flag, f.name)
		}
		if isSet || isUnset {
			mask = append(mask, f.field)
		}
	}

	if len(mask) == 0 {
		return nil, cli.Usagef("nothing to change; pass --time, --prop, --label, --expire-at or --unset")
	}
	return mask, nil
}

func newEdgeUpdateCommand(env *cli.Env) *cobra.Command {
	w := new(edgeWrite)
	var unset []string
	cmd := &cobra.Command{
		Use:   "update SRC TYPE DST",
		Short: "Change the time, properties, labels or expiry of an existing edge",
		Long: `Change the time, properties, labels or expiry of an existing edge. Only the fields that the flags
name change. --prop replaces all properties, and --label replaces all labels.

A new --time does not move the expiry. To count the type's ttl from the new time, add --unset expiry.
A type that declares "conflicts" rejects updates. "liana edge add" replaces the whole edge, and adds
it again if it was deleted earlier.`,
		Example: `  liana edge update user:42 like note:7 --prop device=tablet
  liana edge update user:42 like note:7 --time now
  liana edge update user:42 mute user:43 --expire-at +7d --unset properties`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			mask, err := updateMask(cmd, unset)
			if err != nil {
				return err
			}

			resp, err := env.Graph().UpdateEdge(cmd.Context(), &lianav1.UpdateEdgeRequest{
				Edge:        w.edge,
				UpdateMask:  mask,
				Wait:        w.wait,
				Token:       w.token,
				RequestId:   w.requestID,
				ReturnCount: w.count,
				Allow1970:   w.allow1970,
				Conditions:  w.conditions,
			})
			if err != nil {
				return err
			}
			return w.print(env, resp, "CHANGED", cli.YesNo(resp.Changed), resp.Count)
		},
	}

	w.register(cmd)
	w.registerContent(cmd)
	cmd.Flags().Lookup("time").Usage = "new time of the edge, such as now or 2020-01-01 in UTC"
	cmd.Flags().Lookup("expire-at").Usage = "new time at which the edge is deleted, such as +1h or 2030-01-01 in UTC"
	cmd.Flags().StringSliceVar(&unset, "unset", nil,
		"`fields` to remove: properties, labels or expiry; without its own expiry, an edge has its type's ttl")
	return cmd
}

func newEdgeDeleteCommand(env *cli.Env) *cobra.Command {
	w := new(edgeWrite)
	cmd := &cobra.Command{
		Use:   "delete SRC TYPE DST",
		Short: "Delete an edge if it exists",
		Long: `Delete an edge if it exists. With --label, remove only those labels, and delete the edge if no
other label remains. --time requires a type that declares conflicts.by_time.`,
		Example: `  liana edge delete user:42 like note:7
  liana edge delete user:42 reaction note:7 --label heart
  liana edge delete user:42 follow user:43 --time -5m`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := env.Graph().DeleteEdge(cmd.Context(), &lianav1.DeleteEdgeRequest{
				Src:         w.edge.Src,
				Type:        w.edge.Type,
				Dst:         w.edge.Dst,
				Labels:      w.labels,
				Time:        w.edge.Time,
				Allow1970:   w.allow1970,
				Conditions:  w.conditions,
				AllowOld:    w.allowOld,
				Wait:        w.wait,
				Token:       w.token,
				RequestId:   w.requestID,
				ReturnCount: w.count,
			})
			if err != nil {
				return err
			}
			return w.print(env, resp, "CHANGED", cli.YesNo(resp.Changed), resp.Count)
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
exists afterward. --time, --prop and --expire-at apply only if the edge is added. --quota is charged
only if the edge or a label is added.

With --label, remove that label if the edge has it, and set it otherwise. The output then says
whether the edge has the label afterward.`,
		Example: `  liana edge toggle user:42 favorite note:7
  liana edge toggle user:42 like note:7 --return-count --request-id tap-2
  liana edge toggle user:42 reaction note:7 --label heart`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := env.Graph().ToggleEdge(cmd.Context(), &lianav1.ToggleEdgeRequest{
				Edge:        w.edge,
				Wait:        w.wait,
				Token:       w.token,
				RequestId:   w.requestID,
				ReturnCount: w.count,
				Quota:       w.quota.Quota,
				Allow1970:   w.allow1970,
				Conditions:  w.conditions,
			})
			if err != nil {
				return err
			}
			return w.print(env, resp, "EXISTS", cli.YesNo(resp.Exists), resp.Count)
		},
	}
	w.register(cmd)
	w.registerContent(cmd)
	w.registerQuota(cmd)
	return cmd
}
