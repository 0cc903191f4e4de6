// Package rollback has the names and marks in the folder of replaced stores, which a restore
// writes and package backup lists.
package rollback

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/agentmbx/agentmbx/backup/internal/fileio"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
)

// FolderName, in the store's folder, has the replaced stores.
const FolderName = "rollback"

// TimeLayout formats the time in the name of a replaced store.
const TimeLayout = "20060102T150405Z"

// MailMarkSuffix names the file beside a replaced store that has the number of its items for which
// the restore had no space. That is a stored format. A damaged store has no manifest to put it in.
const MailMarkSuffix = ".mail"

// ReadMailMark returns the left-out items of the replaced store at path. A mark that cannot be
// read counts as one item, so that it still protects the store.
func ReadMailMark(path string) int64 {
	text, err := fileio.ReadSmall(path+MailMarkSuffix, 64)
	if fileio.IsNotExist(err) {
		return 0
	}
	n, _ := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
	return max(n, 1)
}

// WriteMailMark records the left-out items of the replaced store at path.
func WriteMailMark(path string, items int64) error {
	return fileio.WriteNew(path+MailMarkSuffix, fmt.Appendln(nil, items))
}

// NeedsMigration reports whether this version migrates a store that has schema.
func NeedsMigration(schema int) bool {
	newest, err := sqlite.NewestSchema()
	return err == nil && schema < newest
}
