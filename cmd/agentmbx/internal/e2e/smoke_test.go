package e2e

import (
	"flag"
	"fmt"
	"os"
	"strings"
)

// smokeTests and smokeScripts are the end-to-end tests that make test runs. Between them
// they use every group of commands. The other targets run the rest too.
var (
	smokeTests = []string{
		"TestAdminOnce",
		"TestCrashDuringPushes",
		"TestLostVolumeEndToEnd",
		"TestOperatorCommands",
		"TestPackageInitAllocatesLittle",
		"TestRestoreCommand",
		"TestSecondServeTakesOver",
		"TestStopsCleanly",
		"TestStoreRemovedWhileServing",
		"TestSupportBundleHasNoSecret",
	}
	smokeScripts = []string{
		"accounts_dev.txtar",
		"admin_revoke.txtar",
		"evidence.txtar",
		"help.txtar",
		"host_mail.txtar",
		"railway.txtar",
		"relay_backup.txtar",
		"version.txtar",
	}
)

// selectSmokeTests makes the smoke tests the default of -run, if MBX_TEST_SMOKE is set.
// go test has only one -run for all packages, so the Makefile cannot pass it.
func selectSmokeTests() error {
	if os.Getenv("MBX_TEST_SMOKE") == "" {
		return nil
	}
	scripts := strings.ReplaceAll(strings.Join(smokeScripts, "|"), ".txtar", "")
	return flag.Set("test.run", fmt.Sprintf("^(%s)$|^TestScripts$/^(%s)$", strings.Join(smokeTests, "|"), scripts))
}
