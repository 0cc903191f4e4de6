module github.com/agentmbx/agentmbx/ci/moduleproxy

go 1.27.0

require golang.org/x/mod v0.44.0
