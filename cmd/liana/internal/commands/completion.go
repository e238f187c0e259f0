package commands

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/graph"
)

// completionTimeout limits how long the shell waits for the schema.
const completionTimeout = 2 * time.Second

// A nameSource returns one kind of the names in a schema. The args are the arguments that the command has so far.
type nameSource func(schema *graph.Schema, args []string) []string

// argumentNames maps a word of a usage line to the names that its argument takes. An entry that starts with the word
// before it takes precedence.
var argumentNames = map[string]nameSource{
	"VERTEX": vertexPrefixes, "SRC": vertexPrefixes, "DST": vertexPrefixes,
	"TYPE": edgeTypeNames, "VERTEX TYPE": listNames, "STEP": listNames,
	"METRIC":   metricNames,
	"get NAME": rankingNames,
}

// flagNames maps a flag to the names that it takes. An entry that starts with the command takes precedence.
var flagNames = map[string]nameSource{
	"vertex": vertexPrefixes, "viewer": vertexPrefixes,
	"vertex-type": vertexTypeNames, "neighbor-type": vertexTypeNames,
	"edges from": vertexTypeNames, "edges to": vertexTypeNames,
	"edge-type": edgeTypeNames, "has": edgeTypeNames,
	"count": listNames, "newest": listNames, "top-labels": listNames,
	"metric": metricNames, "sum": metricNames,
}

func lookUpNames(table map[string]nameSource, previous, word string) nameSource {
	if source, ok := table[previous+" "+word]; ok {
		return source
	}
	return table[word]
}

// addCompletions makes the shell complete the arguments and flags of cmd and its subcommands. Call it only for a
// request of the shell, because cobra keeps the functions of flags in a global variable.
func addCompletions(cmd *cobra.Command, env *cli.Env) {
	for _, child := range cmd.Commands() {
		addCompletions(child, env)
	}

	if !cmd.HasSubCommands() {
		cmd.ValidArgsFunction = completeArgument(env)
	}

	// Registering fails only for a flag that is unknown or already has a function.
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if f.Name == "output-format" {
			formats := cobra.FixedCompletions([]string{"table", "json"}, cobra.ShellCompDirectiveNoFileComp)
			_ = cmd.RegisterFlagCompletionFunc(f.Name, formats)
		} else if source := lookUpNames(flagNames, cmd.Name(), f.Name); source != nil {
			_ = cmd.RegisterFlagCompletionFunc(f.Name, completeNames(env, source))
		}
	})
}

// completeArgument completes an argument according to its word in the command's usage line.
func completeArgument(env *cli.Env) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
		usage, _, _ := strings.Cut(cmd.Use, " | ")
		words := strings.Fields(usage)

		// From a repeated word on, as in "[VERTEX...] TYPE", the argument may belong to any of the remaining words.
		first, last := len(args)+1, len(args)+1
		isRepeated := func(word string) bool { return strings.Contains(word, "...") }
		if i := slices.IndexFunc(words, isRepeated); i >= 0 && i <= first {
			first, last = i, len(words)-1
		}

		var sources []nameSource
		for i := first; i <= last && i < len(words); i++ {
			previous, word := strings.Trim(words[i-1], "[.]"), strings.Trim(words[i], "[.]")
			if word == "FILE" || word == "DIR" || word == "LOCATION" {
				return nil, cobra.ShellCompDirectiveDefault
			}
			if source := lookUpNames(argumentNames, previous, word); source != nil {
				sources = append(sources, source)
			}
		}

		if len(sources) == 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return completeNames(env, sources...)(cmd, args, typed)
	}
}

// completeNames completes a name of the server's schema, or the last one of a list with commas. It offers nothing if
// the schema cannot be read, because a shell has no place for an error.
func completeNames(env *cli.Env, sources ...nameSource) cobra.CompletionFunc {
	return func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
		directive := cobra.ShellCompDirectiveNoFileComp

		ctx, cancel := context.WithTimeout(cmd.Context(), completionTimeout)
		defer cancel()
		schema, err := env.FetchSchema(ctx)
		if err != nil {
			return nil, directive
		}

		earlier := typed[:strings.LastIndexByte(typed, ',')+1]
		var matches []string
		for _, source := range sources {
			for _, name := range source(schema, args) {
				if !strings.HasPrefix(earlier+name, typed) {
					continue
				}
				matches = append(matches, earlier+name)
				if strings.HasSuffix(name, ":") { // An ID must follow.
					directive |= cobra.ShellCompDirectiveNoSpace
				}
			}
		}

		slices.Sort(matches)
		return slices.Compact(matches), directive
	}
}

func vertexTypeNames(schema *graph.Schema, _ []string) (names []string) {
	for _, def := range schema.VertexTypes() {
		names = append(names, def.Name)
	}
	return names
}

func vertexPrefixes(schema *graph.Schema, _ []string) (names []string) {
	for _, def := range schema.VertexTypes() {
		names = append(names, def.Name+":")
	}
	return names
}

func edgeTypeNames(schema *graph.Schema, _ []string) (names []string) {
	for _, def := range schema.EdgeTypes() {
		names = append(names, def.Name)
	}
	return names
}

// listNames returns the names of the edge types and their inverse names.
func listNames(schema *graph.Schema, args []string) []string {
	names := edgeTypeNames(schema, args)
	for _, def := range schema.EdgeTypes() {
		if def.Inverse != "" {
			names = append(names, def.Inverse)
		}
	}
	return names
}

// metricNames returns the metrics of the vertices in args, or all metrics if args has no vertex.
func metricNames(schema *graph.Schema, args []string) (names []string) {
	hasVertex := slices.ContainsFunc(args, func(arg string) bool { return strings.Contains(arg, ":") })
	for _, def := range schema.VertexTypes() {
		hasType := func(arg string) bool { return strings.HasPrefix(arg, def.Name+":") }
		if hasVertex && !slices.ContainsFunc(args, hasType) {
			continue
		}
		for _, metric := range def.Metrics {
			names = append(names, metric.Name)
		}
	}
	return names
}

func rankingNames(schema *graph.Schema, _ []string) (names []string) {
	for _, def := range schema.Rankings() {
		names = append(names, def.Name)
	}
	return names
}
