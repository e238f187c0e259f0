// Package data defines the commands that read and write edges, vertices, counters and the schema.
package data
