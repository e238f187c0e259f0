// Package clitest holds the fixtures that the tests of the liana command share.
//
// [Run] runs a command line inside the test process. A test chooses the cheapest server that suffices:
//
//   - [StartFake] starts an in-memory server, whose state and failures the test controls.
//   - [StartNode] and [StartNodeWith] start a real node inside the test process.
//   - [StartProcess] starts lianad, for a test that kills or restarts a node or forms a cluster.
//
// A test that sends a signal to the command starts its own binary with [RunAsCommandEnv].
//
// A fixture that only one group of commands needs stays with the tests of that group.
package clitest
