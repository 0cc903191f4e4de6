package cmdutil

// Development is the version of an untagged build. docs/CHANGELOG.md begins with it.
const Development = "0.13.0"

// Version is the program's version. It is set once, before any command runs.
var Version = Development
