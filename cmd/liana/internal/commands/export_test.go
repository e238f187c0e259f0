package commands

// These names give the external tests access to unexported parts of the package.

type BuildVersion = buildVersion

var EscapeNegativeArgs = escapeNegativeArgs
