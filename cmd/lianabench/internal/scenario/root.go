package scenario

import "github.com/spf13/cobra"

func NewRootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:   "lianabench",
		Short: "Measure Liana beside Redis and PostgreSQL",
		Long: `Measure Liana beside Redis and PostgreSQL: the same seeded operations, on the
same machine, in turns of several rounds, with ratios round by round.

Servers are private: started on free ports of 127.0.0.1 in a temporary
directory, stopped and removed at the end, also after an error or Ctrl-C.`,
		Example: `  lianabench run --mix write --targets liana,redis-fsync,postgres --callers 64
  lianabench run --mix write --batch 1000 --targets liana,liana-stream,redis-fsync
  lianabench run --mix feed --rate 5000
  lianabench celebrity --edges 2000000
  lianabench suite --quick
  lianabench cluster
  lianabench overload
  lianabench cache
  lianabench vertex
  lianabench friends
  lianabench watch`,
		SilenceUsage:  true,
		SilenceErrors: true,
	}
	root.AddCommand(newRunCommand(), newCelebrityCommand(), newCurveCommand(), newSizeCommand(), newRawCommand(), newSuiteCommand(), newClusterCommand(),
		newVertexCommand(), newFriendsCommand(), newCountersCommand(), newCacheCommand(), newWatchCommand(), newOverloadCommand())
	return root
}
