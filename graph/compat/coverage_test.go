package compat

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"go/ast"
	"go/constant"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/graph"
	"github.com/lianadb/liana/graph/internal/codec"
	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/pebblekv"
	"github.com/lianadb/liana/kv/shard"
	"github.com/lianadb/liana/kv/wire"
)

// onlyInGoldenFile lists the kinds that need several nodes, damaged or large data, an upgrade or a finished split,
// which applies the earlier commands. No fixture has them, so each names the line of
// a golden file in graph/internal/state/testdata that fixes its encoding.
var onlyInGoldenFile = map[string]string{
	"CmdCheckpoint":    "cmd checkpoint",
	"CmdSetOwners":     "cmd set owners",
	"CmdStreamEnd":     "cmd stream end",
	"CmdSetStage":      "cmd set stage",
	"CmdErase":         "cmd erase",
	"CmdCorrect":       "cmd correct",
	"CmdRecover":       "cmd recover",
	"CmdSkip":          "cmd skip",
	"CmdRepairInverse": "cmd repair inverse",
	"CmdAdjust":        "cmd adjust",
	"CmdClearList":     "cmd clear list",
	"CmdRaiseLevel":    "cmd raise level",
	"CmdSweepIDs":      "cmd sweep IDs",
	"CmdAnnounce":      "cmd announce",
	"LocalUnannounced": "key announcements",
	"slotExcess":       "key excess",
	"slotDeletion":     "deletion",
	"LocalLevel":       "feature level",
	"LocalRecoveries":  "recoveries",
	"RecSync":          "row of repairs",
	"RecRepaired":      "row of repairs",
	"RecStoreHidden":   "row of a hidden add",
}

// kindName matches the constants of package codec that identify a kind of command, row or record.
var kindName = regexp.MustCompile(`^(Cmd|Local|Family|Type|slot|Rec)[A-Z]`)

// kind is the group of a constant, such as Cmd, and its value.
type kind struct {
	group string
	value int
}

// These kinds are optional parts of a row or a command, for which package codec has no kind constant.
var (
	storedLogHold   = kind{"part", 1}
	proposedLogHold = kind{"part", 2}
	unchangedFrom   = kind{"part", 3}
	editWithTime    = kind{"part", 4}
	editOfPeriod    = kind{"part", 5}
	editOfTotal     = kind{"part", 6}
	derivedPeriod   = kind{"part", 7}
	storedTotals    = kind{"part", 8}
)

// Every kind of stored row must be in the state store of some fixture, and every command in the unapplied
// part of its Raft log. Otherwise no test would notice if a later version could not read it.
func TestFixturesCoverEveryStoredKind(t *testing.T) {
	seen := kindSet{}
	for _, dir := range fixtures(t) {
		seen.addDirectory(t, unzip(t, filepath.Join(dir, "data.zip")))
	}
	var golden []byte
	for _, name := range []string{"formats.txt", "string_ids.txt", "deletions.txt"} {
		lines, err := os.ReadFile("../internal/state/testdata/" + name)
		must(t, err)
		golden = append(golden, lines...)
	}
	declared := declaredKinds(t)
	declared[kind{"prefix", 0xfff1}], declared[kind{"prefix", 0xfff2}] = "catalog rows", "ranking checkpoints"
	declared[storedLogHold] = "a stored LogHold at a mark of its log"
	declared[proposedLogHold] = "a CmdSetRetention with a LogHold"
	declared[unchangedFrom] = "a mutation with UnchangedFrom"
	declared[editWithTime] = "a counter edit with a Time"
	declared[editOfPeriod] = "a counter edit with a Period"
	declared[editOfTotal] = "a counter edit with TotalOnly"
	declared[derivedPeriod] = "a RecDerived with a Period"
	declared[storedTotals] = "a TotalsCheckpoint with values"
	for k, name := range declared {
		if line, ok := onlyInGoldenFile[name]; ok {
			if !bytes.Contains(golden, []byte("\n"+line+" ")) {
				t.Errorf("the golden file has no line %q for %s", line, name)
			}
		} else if !seen[k] {
			t.Errorf("no fixture has %s; extend the generator as docs/development.md#change-a-format describes", name)
		}
	}
	for k := range seen {
		if declared[k] == "" && k.group != "prefix" {
			t.Errorf("a fixture has the kind %+v, which package codec no longer declares", k)
		}
	}
}

// declaredKinds evaluates the constants in the source of package codec.
func declaredKinds(t *testing.T) map[kind]string {
	paths, err := filepath.Glob("../internal/codec/*.go")
	must(t, err)
	positions := token.NewFileSet()
	var files []*ast.File
	for _, path := range slices.DeleteFunc(paths, func(p string) bool { return strings.HasSuffix(p, "_test.go") }) {
		f, err := parser.ParseFile(positions, path, nil, 0)
		must(t, err)
		files = append(files, f)
	}
	// These constants depend on no other package, so the errors about unresolved imports do not matter.
	pkg, _ := (&types.Config{Error: func(error) {}}).Check("codec", positions, files, nil)
	kinds := map[kind]string{}
	for _, name := range pkg.Scope().Names() {
		c, isConstant := pkg.Scope().Lookup(name).(*types.Const)
		if m := kindName.FindStringSubmatch(name); isConstant && m != nil && name != "LocalPrefix" {
			value, _ := constant.Int64Val(c.Val())
			kinds[kind{m[1], int(value)}] = name
		}
	}
	return kinds
}

type kindSet map[kind]bool

func (s kindSet) addDirectory(t *testing.T, dir string) {
	state, err := pebblekv.Open(filepath.Join(dir, "state"), pebblekv.Options{Merger: graph.Merger(), ReadOnly: true})
	must(t, err)
	defer state.Close()
	log, err := pebblekv.Open(filepath.Join(dir, "log"), pebblekv.Options{Profile: pebblekv.Log, ReadOnly: true})
	must(t, err)
	defer log.Close()
	must(t, kv.ForEach(state, kv.Span{}, s.addRow))
	// The key of a log entry is 0x01 | shard [4] | replica [8] | index [8].
	must(t, kv.ForEach(log, kv.PrefixSpan([]byte{1}), func(key, value []byte) error {
		id, index := binary.BigEndian.Uint32(key[1:]), binary.BigEndian.Uint64(key[13:])
		applied, err := shard.ReadApplied(state, id)
		if err != nil || id >= graph.MaxShards || index <= applied.Index {
			return err
		}
		return s.addEntry(value)
	}))
}

func (s kindSet) addRow(key, value []byte) error {
	prefix := int(binary.BigEndian.Uint16(key))
	if prefix == codec.LocalPrefix {
		return s.addLocalRow(key[6], value)
	}
	if prefix >= graph.NumSlots {
		s[kind{"prefix", prefix}] = true
		if codec.RankingCheckpointSpan().Contains(key) && hasTotals(value) {
			s[storedTotals] = true
		}
		return nil
	}
	typ := int(binary.BigEndian.Uint16(key[2:]))
	if typ <= graph.MaxTypeID {
		s[kind{"Family", int(key[12])}] = true
		return nil
	}
	s[kind{"Type", typ}] = true
	if typ == codec.TypeDedupe {
		s[kind{"slot", int(key[4])}] = true
	}
	return nil
}

// hasTotals reports whether a checkpoint is that of the totals, and has a value for some slot.
func hasTotals(checkpoint []byte) bool {
	c, err := codec.DecodeTotalsCheckpoint(checkpoint)
	return err == nil && slices.ContainsFunc(c.Slots, func(s codec.SlotTotals) bool { return len(s.Totals) > 0 })
}

func (s kindSet) addLocalRow(family byte, value []byte) error {
	s[kind{"Local", int(family)}] = true
	switch family {
	case codec.LocalChange:
		return s.addRecords(value)
	case codec.LocalRetention:
		log, err := codec.DecodeLogRetention(value)
		if err != nil {
			return err
		}
		atMark := slices.ContainsFunc(log.Marks, func(m codec.LogMark) bool { return m.Position == log.Hold.After })
		if atMark && hasBothFields(log.Hold) {
			s[storedLogHold] = true
		}
	}
	return nil
}

func hasBothFields(hold codec.LogHold) bool { return hold.After != 0 && hold.Bytes != 0 }

func (s kindSet) addRecords(row []byte) error {
	return codec.ForEachRecordAfter(0, row, func(r *codec.Record) {
		s[kind{"Rec", int(r.Kind)}] = true
		if r.Kind == codec.RecDerived && r.Period != 0 {
			s[derivedPeriod] = true
		}
	})
}

// addEntry adds the commands of a stored Raft log entry. Packages shard and raftlog describe its layout.
func (s kindSet) addEntry(value []byte) error {
	const raftCommand = 0
	if value[1] != raftCommand {
		return nil
	}
	d := wire.Decoder{Rest: value[2:]}
	_, _ = d.Uvarint(), d.Bytes()                   // term and extensions
	_, _ = d.Byte(), d.Byte()                       // version and kind
	_, _, _ = d.Uvarint(), d.Uvarint(), d.Uvarint() // term and times
	for range d.Count() {
		if err := s.addCommand(d.Bytes()); err != nil {
			return fmt.Errorf("log entry %x: %w", value, err)
		}
	}
	return d.Finish()
}

func (s kindSet) addCommand(cmd []byte) error {
	s[kind{"Cmd", int(cmd[0])}] = true
	switch cmd[0] {
	case codec.CmdGuard:
		_, guarded, err := codec.DecodeGuard(cmd[1:])
		if err != nil {
			return err
		}
		return s.addCommand(guarded)
	case codec.CmdMutate:
		return s.addMutations(cmd[1:])
	case codec.CmdEdit:
		return s.addEdits(cmd[1:])
	case codec.CmdSetRetention:
		c, err := codec.Decode[codec.SetRetention](cmd[1:])
		if err != nil {
			return err
		}
		if hasBothFields(c.Hold) {
			s[proposedLogHold] = true
		}
	case codec.CmdDeliver:
		return codec.ForEachDelivery(cmd[1:], func(d *codec.Delivery) error {
			for _, row := range d.Rows {
				if err := s.addRecords(row); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return nil
}

func (s kindSet) addMutations(body []byte) error {
	d := wire.Decoder{Rest: body}
	var id graph.WriteID
	for range d.Count() {
		codec.DecodeWriteID(&d, &id)
		if codec.DecodeMutation(&d).UnchangedFrom != 0 {
			s[unchangedFrom] = true
		}
	}
	return d.Finish()
}

func (s kindSet) addEdits(body []byte) error {
	d := wire.Decoder{Rest: body}
	var id graph.WriteID
	for range d.Count() {
		codec.DecodeWriteID(&d, &id)
		switch e := codec.DecodeEdit(&d); {
		case e.Time != 0:
			s[editWithTime] = true
		case e.Counter.Period != 0:
			s[editOfPeriod] = true
		case e.TotalOnly:
			s[editOfTotal] = true
		}
	}
	return d.Finish()
}
