// Package cmdutil provides the streams, exit codes, tables and flags that commands share.
//
// # Writing a command
//
// Give it a Short and an Example. Wrap a side tool, or a second name for a job, in [Unlisted]. If it
// cannot be undone, add its name to permanentVerbs, so that it is never suggested.
//
// Complete it with a [Builder], which opens what the command works on, runs its function, prints
// the result and sets the exit code. Get one from onRelay in admincmd, onHost in hostcmd, or
// config.Reader.Builder. Package admincmd has an example of each method:
//
//	List    senders.go       a List, printed page by page
//	Report  replicas.go      a Result, printed as text or JSON
//	Action  maintenance.go   a Result, after calling Confirm
//	Run     item_actions.go  only an error; it prints its own output
//
// Give each flag and argument a type from types.go, which parses its value and completes it in the
// shell: File.Flag(cmd, …), Choice("a", "b").Flag(cmd, …) or Takes(cmd, ID). Without one, a flag is
// free text and an argument is a [Word]. Validate the rest with [Check], which runs before anything
// is opened.
package cmdutil
