package migrate

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/datasource"
	"github.com/lianadb/liana/cmd/liana/internal/migrate/importer"
)

// One ambiguity about a file can hide another: duplicates appear only once the IDs can be read. A refused import
// therefore makes the attempts that the user would make. It tries each remedy in a dry run, follows the
// ambiguities that remain, and prints only the commands whose dry run succeeds.

const (
	// maxCommands is the largest number of commands that a refusal offers.
	maxCommands = 16
	// searchTime limits the search for further commands, because each dry run may read the whole file.
	searchTime = 20 * time.Second
	// replayBytes is more than a dry run reads from standard input.
	replayBytes = 4 << 20
)

// openFile opens a file as the flags of a command describe it.
type openFile func(name string, stdin io.Reader, logf func(string, ...any)) (datasource.Source, error)

// configureFileImport turns cmd into a command that imports a file. addFlags adds the flags that describe the file.
func configureFileImport(env *cli.Env, cmd *cobra.Command, addFlags func(*cobra.Command) openFile) {
	open := addFlags(cmd)
	var stdin prefixBuffer
	configureImport(env, cmd, func(name string) (datasource.Source, error) {
		return open(name, io.TeeReader(env.Stdin, &stdin), env.Logf)
	})

	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		err := run(cmd, args)
		refusal, ok := errors.AsType[*datasource.AmbiguityError](err)
		if !ok {
			return err
		}
		if info, statErr := os.Stat(args[0]); statErr == nil && !info.Mode().IsRegular() {
			return err // A named pipe cannot be read again.
		}

		a := &adviser{env: env, cmd: cmd, addFlags: addFlags, file: args[0], stdin: stdin, tried: map[string]bool{}}
		return a.advise(cmd.Context(), refusal)
	}
}

// prefixBuffer keeps about the first replayBytes that are written to it.
type prefixBuffer []byte

func (b *prefixBuffer) Write(data []byte) (int, error) {
	if len(*b) < replayBytes {
		*b = append(*b, data...)
	}
	return len(data), nil
}

// attempt is the user's command with remedies for some ambiguities.
type attempt struct {
	settings    []datasource.Setting
	ambiguities []datasource.Ambiguity
	// notes holds the condition of each remedy. After a successful dry run, its first row follows.
	notes []string
}

// adviser searches for commands that resolve all ambiguities about a file.
type adviser struct {
	env      *cli.Env
	cmd      *cobra.Command
	addFlags func(*cobra.Command) openFile
	file     string
	stdin    []byte

	deadline time.Time
	// tried holds the flags of the remedies that have had a dry run.
	tried     map[string]bool
	succeeded []attempt
	// failure explains the first attempt that failed for a reason that has no remedy.
	failure error
}

// advise returns the refusal with the ambiguities that it hid, followed by the commands.
func (a *adviser) advise(ctx context.Context, refusal *datasource.AmbiguityError) error {
	a.deadline = time.Now().Add(searchTime)
	a.explore(ctx, attempt{settings: givenSettings(a.cmd.Flags())}, refusal.Ambiguities[0], maxCommands)
	if err := ctx.Err(); err != nil {
		return err
	}

	ambiguities := refusal.Ambiguities
	if len(a.succeeded) > 0 {
		for _, ambiguity := range a.succeeded[0].ambiguities {
			if !hasAmbiguity(ambiguities, ambiguity) {
				ambiguities = append(ambiguities, ambiguity)
			}
		}
	}
	for i := range ambiguities { // A remedy that was tried is part of a command, or cannot succeed.
		ambiguities[i].Remedies = slices.DeleteFunc(ambiguities[i].Remedies, func(r datasource.Remedy) bool {
			flags := datasource.FormatFlags(r.Settings)
			return a.tried[flags] || hasControls(flags)
		})
	}

	text := (&datasource.AmbiguityError{Ambiguities: ambiguities, Rows: refusal.Rows}).Error()
	switch {
	case len(a.succeeded) > 0 && a.file == "-":
		text += "\npipe the same input to the command whose conditions hold, or adapt the closest one:"
	case len(a.succeeded) > 0:
		text += "\nrun the command whose conditions hold, or adapt the closest one:"
	case a.failure != nil:
		text += "\n" + a.failure.Error()
	}
	for _, next := range a.succeeded {
		text += fmt.Sprintf("\n\n  # %s\n  %s %s %s", strings.Join(next.notes, "\n  # "),
			a.cmd.CommandPath(), datasource.ShellWord(a.file), datasource.FormatFlags(next.settings))
	}
	return errors.New(text)
}

func hasAmbiguity(ambiguities []datasource.Ambiguity, ambiguity datasource.Ambiguity) bool {
	return slices.ContainsFunc(ambiguities, func(other datasource.Ambiguity) bool {
		return other.Reason == ambiguity.Reason
	})
}

// hasControls reports whether text from a file could control the terminal, or could not be copied from it.
func hasControls(text string) bool { return strings.ContainsFunc(text, unicode.IsControl) }

// explore tries the remedies of an ambiguity that stopped an attempt. It adds at most limit elements to a.succeeded.
func (a *adviser) explore(ctx context.Context, from attempt, ambiguity datasource.Ambiguity, limit int) {
	start := len(a.succeeded)
	for i, remedy := range ambiguity.Remedies {
		found := len(a.succeeded) - start
		hasResult := len(a.succeeded) > 0 || a.failure != nil
		isLate := hasResult && time.Now().After(a.deadline)
		isNeedless := remedy.Unlikely && found > 0
		if found == limit || isNeedless || isLate || ctx.Err() != nil {
			return
		}

		flags := datasource.FormatFlags(remedy.Settings)
		if hasControls(flags) {
			continue
		}
		a.tried[flags] = true

		share := limit - found
		if i+1 < len(ambiguity.Remedies) && !ambiguity.Remedies[i+1].Unlikely { // Leave room for the other remedies.
			share = (share + 1) / 2
		}
		a.try(ctx, attempt{
			settings:    a.apply(from.settings, remedy.Settings),
			ambiguities: append(slices.Clip(from.ambiguities), ambiguity),
			notes:       append(slices.Clip(from.notes), "if "+remedy.If),
		}, share)
	}
}

// try makes a dry run, and explores its first ambiguity if it has one.
func (a *adviser) try(ctx context.Context, next attempt, limit int) {
	firstRow, err := a.dryRun(ctx, next.settings)
	if err == nil {
		next.notes = append(next.notes, firstRow)
		a.succeeded = append(a.succeeded, next)
		return
	}

	if refusal, ok := errors.AsType[*datasource.AmbiguityError](err); ok {
		ambiguity := refusal.Ambiguities[0]
		if len(ambiguity.Remedies) > 0 && !hasAmbiguity(next.ambiguities, ambiguity) {
			a.explore(ctx, next, ambiguity, limit)
			return
		}
		err = errors.New(ambiguity.Reason)
	}
	if a.failure == nil {
		a.failure = fmt.Errorf("%s, the import still fails: %v", strings.Join(next.notes, ", and "), err)
	}
}

// dryRun returns how the first row would be read. Unless invalid rows are skipped, they are an error.
func (a *adviser) dryRun(ctx context.Context, settings []datasource.Setting) (firstRow string, _ error) {
	var opts importer.Options
	trial := new(cobra.Command)
	open := a.addFlags(trial)
	flags := trial.Flags()
	cmdutil.AddBatchFlags(&opts.BatchOptions, trial)
	flags.StringVar(&opts.Duplicates, "duplicates", "", "")
	flags.StringVar(&opts.Policy, "policy", "", "")
	for _, s := range settings {
		if flags.Lookup(s.Name) == nil { // The flag does not affect how the file is read.
			continue
		}
		if err := flags.Set(s.Name, s.Value); err != nil {
			return "", err
		}
	}

	source, err := open(a.file, bytes.NewReader(a.stdin), func(string, ...any) {})
	if err != nil {
		return "", err
	}
	defer source.Close()

	preview, err := importer.Preview(ctx, source, datasource.NewTarget(a.env), opts)
	if err != nil {
		return "", err
	}
	for _, row := range preview.Rows {
		text := fmt.Sprintf("%s %d: %s", preview.RowNoun, row.Number, row)
		if row.Rejected == "" {
			firstRow = cmp.Or(firstRow, text)
		} else if opts.Policy != "skip" {
			return "", errors.New(text)
		}
	}

	if firstRow == "" {
		return "", errors.New("none of the first rows would be imported")
	}
	return firstRow, nil
}

// apply returns settings with the changes of a remedy.
func (a *adviser) apply(settings, changes []datasource.Setting) []datasource.Setting {
	settings = slices.Clone(settings)
	for _, change := range changes {
		if _, isList := a.cmd.Flag(change.Name).Value.(pflag.SliceValue); !isList {
			settings = slices.DeleteFunc(settings, func(s datasource.Setting) bool { return s.Name == change.Name })
		}
		settings = append(settings, change)
	}
	return settings
}

// givenSettings returns the flags that the user has given.
func givenSettings(flags *pflag.FlagSet) (settings []datasource.Setting) {
	flags.Visit(func(f *pflag.Flag) {
		values := []string{f.Value.String()}
		switch f.Value.Type() {
		case "stringArray":
			values = f.Value.(pflag.SliceValue).GetSlice()
		case "stringSlice": // Its text is the value of the flag in brackets.
			values[0] = values[0][1 : len(values[0])-1]
		}
		for _, value := range values {
			settings = append(settings, datasource.Setting{Name: f.Name, Value: value})
		}
	})
	return settings
}
