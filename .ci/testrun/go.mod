module github.com/agentmbx/agentmbx/ci/testrun

go 1.27.0
