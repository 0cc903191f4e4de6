package testkit

import "regexp"

var slowNotice = regexp.MustCompile(`(?m)^waiting for (mail for|a reply to|a response from|another process|standard input|the running \S+ job).*\n`)

// WithoutSlowNotices removes from a command's output the lines that it prints only if
// something takes long, as anything can on a busy machine.
func WithoutSlowNotices(output string) string { return slowNotice.ReplaceAllString(output, "") }
