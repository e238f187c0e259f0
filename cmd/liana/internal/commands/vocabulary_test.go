package commands_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/commands"
)

// sharedMeanings defines the flags whose help differs between commands. Any other flag must have the same help
// everywhere. If a new use of a flag does not fit its definition, choose another name.
var sharedMeanings = map[string]string{
	"after":           "the exclusive lower bound of the time of a mistake",
	"all":             "act on every item instead of the default selection",
	"by-period":       "a value for each period instead of their sum",
	"columns":         "the roles of the source's columns",
	"dry-run":         "show what would happen, and change nothing",
	"duplicates":      "which of several rows for one edge or counter wins",
	"edge-type":       "the name of an edge type",
	"expire-at":       "the time at which the written item expires",
	"full":            "read all data instead of a part",
	"in":              "incoming instead of outgoing edges",
	"keep-erased":     "deleted vertices stay deleted",
	"label":           "a label of an edge",
	"limit":           "the maximum number of items in a result",
	"max-edges":       "the maximum number of edges that a query reads",
	"metric":          "the name of a metric",
	"neighbor-type":   "the vertex type at the other end of an edge",
	"oldest":          "read edges oldest first",
	"policy":          "whether to stop at an invalid row or skip it",
	"progress-file":   "the file from which the next run resumes",
	"quota":           "a limit on writes per period",
	"repair":          "fix what the command finds",
	"show":            "the maximum number of examples to print; it does not limit the changes",
	"since":           "the inclusive lower bound of the times of edges or increments",
	"start":           "where a stream of changes begins",
	"temp-dir":        "the directory for temporary files",
	"through":         "the inclusive upper bound of the time of a mistake",
	"time":            "the time of an edge, of its deletion or of an increment",
	"time-zone":       "the zone of dates that name none",
	"token":           "a consistency token",
	"until":           "the exclusive upper bound of the times of edges or increments",
	"until-caught-up": "exit after the changes that already exist",
	"vertex":          "only the data of this vertex",
	"vertex-type":     "the name of a vertex type",
	"where":           "a condition that selects the source's rows",
	"yes":             "consent to a change that cannot be undone",
}

// avoidedWords maps synonyms and ambiguous words to what the CLI uses instead.
var avoidedWords = map[string]string{
	"--before":      "--until",
	"--dst-type":    "--to",
	"--every":       "--NOUN-interval",
	"--force":       "--yes, or a flag that names the skipped check",
	"--format":      "--output-format or --file-format",
	"--interval":    "--NOUN-interval",
	"--output":      "--output-format or --file",
	"--rate":        "--UNIT-per-second",
	"--resume":      "--no-resume",
	"--resume-file": "--progress-file",
	"--scratch":     "--temp-dir",
	"--top":         "--limit",
	"--type":        "--edge-type or --vertex-type",
	"show":          "get or status",
}

func allCommands() []*cobra.Command {
	return leafCommands(commands.NewRootCommand(new(cli.Env), commands.Config{}, nil))
}

// valueKind returns the type of a flag as users see it. It ignores whether the flag can be repeated.
func valueKind(f *pflag.Flag) string {
	switch kind := f.Value.Type(); kind {
	case "int", "int32", "int64", "uint", "uint32", "uint64":
		return "integer"
	case "stringSlice", "stringArray", "func":
		return "string"
	default:
		return kind
	}
}

func TestFlagsHaveOneMeaning(t *testing.T) {
	first := map[string]*pflag.Flag{}
	helpDiffers := map[string]bool{}
	for _, cmd := range allCommands() {
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if cmd.Root().PersistentFlags().Lookup(f.Name) != nil {
				t.Errorf("%s: --%s shadows a global flag", cmd.CommandPath(), f.Name)
			}
			other, seen := first[f.Name]
			if !seen {
				first[f.Name] = f
				return
			}
			if got, want := valueKind(f), valueKind(other); got != want {
				t.Errorf("%s: --%s has the type %s, but %s elsewhere", cmd.CommandPath(), f.Name, got, want)
			}
			if f.Usage != other.Usage {
				helpDiffers[f.Name] = true
			}
		})
	}
	for name := range helpDiffers {
		if sharedMeanings[name] == "" {
			t.Errorf("the help of --%s differs between commands; rename one, or define it in sharedMeanings", name)
		}
	}
	for name := range sharedMeanings {
		if !helpDiffers[name] {
			t.Errorf("remove --%s from sharedMeanings", name)
		}
	}
}

func TestNoSynonyms(t *testing.T) {
	for _, cmd := range allCommands() {
		if len(cmd.Aliases) > 0 {
			t.Errorf("%s has the aliases %q", cmd.CommandPath(), cmd.Aliases)
		}
		words := strings.Fields(cmd.CommandPath())
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) { words = append(words, "--"+f.Name) })
		for _, word := range words {
			if better := avoidedWords[word]; better != "" {
				t.Errorf("%s: use %s instead of %s", cmd.CommandPath(), better, word)
			}
		}
	}
}

func TestHelpNamesOnlyExistingFlags(t *testing.T) {
	commands := allCommands()
	flagName := regexp.MustCompile(`--([a-z][a-z0-9-]*)`)
	for _, cmd := range commands {
		for _, match := range flagName.FindAllStringSubmatch(cmd.Example, -1) {
			if cmd.Flag(match[1]) == nil {
				t.Errorf("%s: an example uses the unknown flag %s", cmd.CommandPath(), match[0])
			}
		}
		// A description may refer to other commands.
		for _, match := range flagName.FindAllStringSubmatch(cmd.Long+cmd.LocalFlags().FlagUsages(), -1) {
			hasFlag := func(other *cobra.Command) bool { return other.Flag(match[1]) != nil }
			if match[1] != "help" && !slices.ContainsFunc(commands, hasFlag) {
				t.Errorf("%s: the help names the unknown flag %s", cmd.CommandPath(), match[0])
			}
		}
	}
}

// confirmedCommands can destroy more than one edge or counter, so they ask on a terminal.
var confirmedCommands = []string{
	"backup prune", "cluster reset-clock", "edge clear", "schema put", "vertex delete",
	"import abort", "import counters", "import edges",
	"undo clear", "undo deletes", "undo drop", "undo vertex",
	"sync mysql",
	"migrate finish", "migrate import", "migrate verify", "cluster promote",
}

// unconfirmedCommands lists all other commands by the reason that they do not ask.
var unconfirmedCommands = map[string][]string{
	"only reads the cluster": {
		"backup list", "backup verify", "cache hot", "cache stats", "cluster join-command", "cluster status",
		"counter get", "debug bundle", "edge count", "edge get", "edge has", "edge list", "export counters",
		"export edges", "export vertices", "import status", "jobs", "key list", "query difference",
		"query intersect", "query traverse", "query union", "ranking get", "ranking list", "schema get",
		"sink status", "status", "totals", "version", "vertex get", "vertex hidden", "vertex status",
		"watch",
	},
	"changes one edge or counter": {
		"counter delete", "counter incr", "counter set", "edge add", "edge delete", "edge toggle", "edge update",
	},
	"keeps all edges and counters": {
		"backup create", "backup retire", "cache invalidate", "cache warm", "cluster activate", "cluster drain",
		"cluster remove-node", "cluster replication", "cluster split", "cluster switch", "cluster wait-balanced",
		"demo", "key create", "key revoke", "sink resume", "vertex hide", "vertex unhide",
	},
	"refuses a cluster that exists": {"cluster init", "restore"},
	"writes only files and services": {
		"deploy init", "deploy install", "deploy issue", "deploy renew", "deploy update",
	},
	"makes only the repairs that the cluster also makes by itself": {"check"},
	"is a service that runs unattended":                            {"backup run"},
}

func TestEveryCommandIsClassified(t *testing.T) {
	asks := map[string]bool{}
	for _, name := range confirmedCommands {
		asks[name] = true
	}
	for _, names := range unconfirmedCommands {
		for _, name := range names {
			asks[name] = false
		}
	}
	for _, cmd := range allCommands() {
		name := strings.TrimPrefix(cmd.CommandPath(), "liana ")
		want, classified := asks[name]
		if !classified {
			t.Errorf("add %q to confirmedCommands or unconfirmedCommands", name)
		} else if got := cmd.Flag("yes") != nil; got != want {
			t.Errorf("%s: has --yes is %t, want %t", name, got, want)
		}
		delete(asks, name)
	}
	for name := range asks {
		t.Errorf("%q is not a command", name)
	}
}
