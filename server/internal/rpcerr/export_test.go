package rpcerr

// Targets returns one error for each rule of the table.
func Targets() (targets []error) {
	for _, r := range rules {
		targets = append(targets, r.target)
	}
	return targets
}

// RESPPrefixes lets external tests check the keys of respPrefixes.
var RESPPrefixes = respPrefixes
