package relaycmd

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/store/sqlite"
	"github.com/agentmbx/agentmbx/relay/util/safefile"
)

// answers are the operator's answers by question. They may be secret.
type answers map[string]string

// readAnswers returns the answers of an earlier run, if there was one.
func readAnswers(storeDir string) (a answers, err error) {
	path := filepath.Join(storeDir, config.AnswersFile)
	info, err := os.Stat(path)
	if err != nil {
		return nil, nil // saving the settings reports an inaccessible folder
	}
	var file []byte
	if err = safefile.Check(info, path, path); err == nil {
		file, err = safefile.Read(path, 1<<20)
	}
	if err == nil && json.Unmarshal(file, &a) != nil {
		err = fmt.Errorf("%s is damaged: remove it", path)
	}
	return a, err
}

// keep saves the answers in a private file. It returns failure, with the file's path or the error from saving it.
func (a answers) keep(storeDir string, failure error) error {
	file, _ := json.Marshal(a) // strings always encode
	err := sqlite.MakeFolder(storeDir)
	path := filepath.Join(storeDir, config.AnswersFile)
	if err == nil {
		err = config.WriteInitFile(path, file, true)
	}
	if err != nil {
		return errors.Join(failure, fmt.Errorf("your answers could not be kept: %w", err))
	}
	return fmt.Errorf("%w; your answers are kept in %s: run this command again to use or correct them", failure, path)
}

func removeAnswers(storeDir string) error {
	if err := os.Remove(filepath.Join(storeDir, config.AnswersFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("the relay is set up, but the earlier answers remain: %w", err)
	}
	return nil
}
