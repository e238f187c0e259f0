// Package scenario defines the benchmarks, each as a subcommand of lianabench.
//
// A scenario validates its flags and calls [harness.Run] with a function that starts servers, applies
// load and records results. To add one, write its command in a new file and list it in
// [NewRootCommand].
package scenario

import "github.com/spf13/cobra"

// NewRootCommand returns the lianabench command with all scenarios.
func NewRootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:   "lianabench",
		Short: "Compare the performance of Liana, Redis and PostgreSQL",
		Long: `Run the same seeded operations against Liana, Redis and PostgreSQL on this
machine, in alternating rounds.

The benchmark starts its own servers on free ports of 127.0.0.1. It stops them
and removes their data on exit, including after an error or Ctrl-C.`,
		Example: `  lianabench run --mix write --targets liana,redis-fsync,postgres --callers 64
  lianabench run --mix write --batch 1000 --targets liana,liana-stream,redis-fsync
  lianabench run --mix feed --rate 5000
  lianabench celebrity --edges 2000000
  lianabench suite --quick
  lianabench import
  lianabench scale
  lianabench cluster
  lianabench overload
  lianabench cache
  lianabench vertex
  lianabench friends
  lianabench watch
  lianabench kafka`,
		SilenceUsage:  true,
		SilenceErrors: true,
	}
	root.AddCommand(newRunCommand(), newCelebrityCommand(), newCurveCommand(), newSizeCommand(), newRawCommand(),
		newSuiteCommand(), newImportCommand(), newScaleCommand(), newClusterCommand(),
		newVertexCommand(), newFriendsCommand(), newCountersCommand(), newCacheCommand(), newWatchCommand(), newOverloadCommand(),
		newKafkaCommand())
	return root
}
