// Package powercut runs the agentmbx binary on a disk that loses power and fails calls.
// The disk is a FUSE file system in memory that keeps only what POSIX promises. Run the
// tests with make powercut. These variables control them:
//
//	MBX_TORTURE_ROUNDS  how much to repeat (default 3)
//	MBX_TEST_SEED       repeats the choices of a run, though not its keys or timing
//	MBX_TEST_BINARY     the binary to test, instead of a build of the working tree
//	MBX_TEST_FUSE       "required" fails the tests if FUSE is unavailable
package powercut
