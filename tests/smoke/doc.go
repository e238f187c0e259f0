// Package smoke shows that the built programs work together. It is the only test of "make test" that runs
// them. Package e2e has the thorough tests.
//
// The test does not import the server, so Go's test cache cannot notice a change to it. Run the test with
// -count=1.
package smoke
