package shard

import (
	"bytes"
	"errors"
	"reflect"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/kvtest/goldentest"
	"github.com/lianadb/liana/kv/shard/internal/snapshot"
)

func testConfiguration() raft.Configuration {
	return raft.Configuration{Servers: []raft.Server{{ID: "n1-00000000000000ff", Address: "n1-00000000000000ff"}}}
}

func TestStorageFormat(t *testing.T) {
	goldentest.CheckHex(t, "entry_commands",
		logEntry{kind: kindCommands, term: 3, wall: 1_700_000_000_000_000, inTerm: 300,
			commands: [][]byte{[]byte("first"), {0, 0xff}}}.encode())
	goldentest.CheckHex(t, "entry_open", logEntry{kind: kindOpenTerm, wall: 1}.encode())
	goldentest.CheckHex(t, "entry_tick", logEntry{kind: kindTick, term: 1, wall: 2, inTerm: 1}.encode())
	goldentest.CheckHex(t, "applied", snapshot.Applied{Index: 1, Term: 2, Now: 3, Elapsed: 4, TermBase: 5,
		ConfigurationIndex: 6, Configuration: raft.EncodeConfiguration(testConfiguration())}.Encode())
	goldentest.CheckHex(t, "replica", replicaRow{origin: replicaBootstrapped, number: 0x0102030405060708}.encode())
	goldentest.CheckHex(t, "stamp", identity{incarnation: [8]byte{1, 2, 3, 4, 5, 6, 7, 8}, nodeID: "n1"}.encode())
	goldentest.CheckHex(t, "installed", installedRow{300, 2}.encode())
	goldentest.CheckHex(t, "applied_key", stateRowKey(stateApplied, 7))
}

func TestEntryRoundTrip(t *testing.T) {
	for _, e := range []logEntry{
		{kind: kindOpenTerm, wall: 5},
		{kind: kindTick, term: 1 << 40, wall: maxMicroseconds, inTerm: maxMicroseconds},
		{kind: kindCommands, term: 1, commands: [][]byte{{}, []byte("a"), make([]byte, 3000)}},
		{kind: kindCommands, commands: [][]byte{make([]byte, MaxCommandBytes)}},
	} {
		got, err := decodeEntry(e.encode())
		if err != nil || !reflect.DeepEqual(got, e) {
			t.Errorf("kind %d: %v", e.kind, err)
		}
	}
}

func TestDecodeEntryRejectsInvalidInput(t *testing.T) {
	good := logEntry{
		kind: kindCommands, term: 300, wall: 300, inTerm: 300, commands: [][]byte{[]byte("ab"), []byte("c")},
	}.encode()
	bad := map[string][]byte{
		"empty":              {},
		"version":            append([]byte{9}, good[1:]...),
		"kind 0":             append([]byte{1, 0}, good[2:]...),
		"kind 9":             append([]byte{1, 9}, good[2:]...),
		"tick with commands": append([]byte{1, byte(kindTick)}, good[2:]...),
		"trailing byte":      append(bytes.Clone(good), 0),
		"no command":         logEntry{kind: kindCommands}.encode(),
		"time too large":     logEntry{kind: kindTick, wall: maxMicroseconds + 1}.encode(),
		"too many commands":  logEntry{kind: kindCommands, commands: make([][]byte, MaxEntryCommands+1)}.encode(),
		"command too long": logEntry{
			kind: kindCommands, commands: [][]byte{make([]byte, MaxCommandBytes+1)},
		}.encode(),
	}
	for i := range good {
		bad["truncated at "+string(rune('0'+i))] = good[:i]
	}
	for name, b := range bad {
		if _, err := decodeEntry(b); !errors.Is(err, kv.ErrCorruption) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func FuzzDecodeEntry(f *testing.F) {
	f.Add(logEntry{kind: kindCommands, term: 3, wall: 9, inTerm: 1, commands: [][]byte{[]byte("a"), nil}}.encode())
	f.Add(logEntry{kind: kindOpenTerm, wall: 1}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		e, err := decodeEntry(b)
		if err != nil {
			if !errors.Is(err, kv.ErrCorruption) {
				t.Fatalf("got %v, want a corruption error", err)
			}
			return
		}
		again, err := decodeEntry(e.encode())
		if err != nil || !reflect.DeepEqual(e, again) {
			t.Fatalf("%x does not round-trip: %v", b, err)
		}
	})
}

func FuzzDecodeRows(f *testing.F) {
	f.Add(snapshot.Applied{Index: 1, Term: 1, Configuration: raft.EncodeConfiguration(testConfiguration())}.Encode())
	f.Add(replicaRow{number: 1}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		_, err1 := snapshot.DecodeApplied(b)
		_, err2 := decodeReplicaRow(b)
		_, err3 := decodeIdentity(b)
		_, err4 := decodeInstalled(b)
		for _, err := range []error{err1, err2, err3, err4} {
			if err != nil && !errors.Is(err, kv.ErrCorruption) {
				t.Fatalf("got %v, want a corruption error", err)
			}
		}
	})
}
