package data

import (
	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// viaFlags are the flags with which "edge list" merges the lists of a vertex's neighbors.
type viaFlags struct {
	list, neighborType, label string
	limit                     int32
}

// register must follow the registration of the command's other flags.
func (f *viaFlags) register(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.list, "via", "",
		"merge the lists of the neighbors in this list of VERTEX, written TYPE or TYPE:in")
	cmd.Flags().StringVar(&f.neighborType, "via-neighbor-type", "", "with --via, use only neighbors of this type")
	cmd.Flags().StringVar(&f.label, "via-label", "", "with --via, follow only the edges with this label")
	cmd.Flags().Int32Var(&f.limit, "via-limit", 0,
		"with --via, follow only this many of the newest edges (default and max 10000)")

	for _, other := range []string{"by-id", "skip", "include-hidden"} {
		cmd.MarkFlagsMutuallyExclusive("via", other)
	}
}

// parse returns nil if the command lists the edges of one vertex. extraTypes are the arguments after the first TYPE.
func (f *viaFlags) parse(extraTypes []string) (*lianav1.Via, error) {
	switch {
	case f.list != "":
	case len(extraTypes) > 0:
		return nil, cli.Usagef("unexpected argument %q; several edge types require --via", extraTypes[0])
	case *f != viaFlags{}:
		return nil, cli.Usagef("--via-neighbor-type, --via-label and --via-limit require --via")
	default:
		return nil, nil
	}

	edgeType, dir, rest := cutDirection(f.list)
	if edgeType == "" || len(rest) > 0 {
		return nil, cli.Usagef("--via: want TYPE or TYPE:in, such as follow, got %q", f.list)
	}

	return &lianav1.Via{
		Type:         edgeType,
		Direction:    dir,
		NeighborType: f.neighborType,
		Label:        f.label,
		Limit:        f.limit,
		ExtraTypes:   extraTypes,
	}, nil
}
