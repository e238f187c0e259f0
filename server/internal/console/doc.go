// Package console is what people see of a cluster in a browser: pages on the HTTP port that
// read through the API, change nothing, and load nothing from elsewhere.
package console
