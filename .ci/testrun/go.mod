module github.com/agentmbx/agentmbx/ci/testrun

go 1.26.0
