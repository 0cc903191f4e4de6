// Command bench measures the relay beside a bare synced log and prints a Markdown table.
// The command in ./nats, a separate module, adds NATS JetStream; make bench runs that one.
package main

import "github.com/agentmbx/agentmbx/cmd/agentmbx/bench/internal/harness"

func main() { harness.Main() }
