// Package activity remembers what a node was busy with: rates and times of calls over the
// last hour, reads and writes of slots over the last six, in bounded memory.
package activity
