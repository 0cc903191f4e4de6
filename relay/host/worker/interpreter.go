package worker

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
)

// checkInterpreter returns an error if a command that runs in dir is a script whose interpreter cannot be found.
// It follows env, which would otherwise start and then fail each task. It accepts whatever it cannot judge.
func checkInterpreter(dir string, command []string) error {
	const maxScripts = 5 // an interpreter may be a script too
	program, args := command[0], command[1:]
	for range maxScripts {
		if name := envCommand(program, args); name != "" {
			if _, err := findProgram(dir, name); err != nil {
				return fmt.Errorf("env finds no program %q in this worker's PATH (%s)%s", name, os.Getenv("PATH"), adviseOn(name))
			}
			program = name
		}
		script, err := findProgram(dir, program)
		if err != nil {
			return err
		}
		line, err := readInterpreterLine(script)
		if err != nil || line == "" {
			return err
		}
		program, args = splitInterpreterLine(line)
		if !strings.Contains(program, "/") { // the kernel does not search PATH
			program = "./" + program
		}
		if _, err := findProgram(dir, program); err != nil {
			return fmt.Errorf("the first line of %s names an interpreter that cannot run, %q%s", script, program, adviseOn(program))
		}
	}
	return nil
}

func adviseOn(name string) string {
	switch {
	case strings.HasSuffix(name, "\r"):
		return ": the script has Windows line endings, so save it with LF"
	case strings.ContainsAny(name, " \t"):
		return ": use #!/usr/bin/env -S to pass arguments"
	}
	return ": install it, or correct PATH or the script's first line"
}

// findProgram is like exec.LookPath in the folder dir, but accepts a relative folder in PATH, as env does.
func findProgram(dir, name string) (string, error) {
	if filepath.IsAbs(name) {
		return exec.LookPath(name)
	}
	if strings.Contains(name, "/") {
		return exec.LookPath(dir + "/" + name) // filepath.Join would resolve .. without following links
	}
	for _, folder := range filepath.SplitList(os.Getenv("PATH")) {
		if path, err := findProgram(dir, cmp.Or(folder, ".")+"/"+name); err == nil {
			return path, nil
		}
	}
	return "", &exec.Error{Name: name, Err: exec.ErrNotFound}
}

// readInterpreterLine returns the text after #! in a script. It returns "" for any other file.
func readInterpreterLine(path string) (string, error) {
	const maxLine = 256 // Linux reads no more
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrPermission) { // a binary need not be readable
		return "", nil
	}
	if err != nil {
		return "", err
	}
	defer f.Close()
	head, err := io.ReadAll(io.LimitReader(f, maxLine))
	line, _, complete := strings.Cut(string(head), "\n")
	line, isScript := strings.CutPrefix(line, "#!")
	isCut := !complete && len(head) == maxLine
	if err != nil || !isScript || isCut {
		return "", err
	}
	return strings.Trim(line, " \t"), nil
}

// splitInterpreterLine splits a line as the kernel does. Linux passes all arguments as one.
func splitInterpreterLine(line string) (program string, args []string) {
	words := splitWords(line)
	if runtime.GOOS != "linux" || len(words) == 1 {
		return words[0], words[1:]
	}
	return words[0], []string{strings.TrimLeft(line[len(words[0]):], " \t")}
}

func splitWords(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ' ' || r == '\t' })
}

// envCommand returns the name of the program that env would run. It returns "" if program is not
// env, or if the arguments change how env searches.
func envCommand(program string, args []string) string {
	if filepath.Base(program) != "env" || len(args) == 0 || os.Getenv("PATH") == "" {
		return ""
	}
	if rest, splits := strings.CutPrefix(args[0], "-S"); splits {
		args = strings.Fields(rest + " " + strings.Join(args[1:], " "))
	}
	for _, arg := range args {
		switch {
		case strings.HasPrefix(arg, "-"), strings.HasPrefix(arg, "PATH="), strings.ContainsAny(arg, `$\"'#`):
			return ""
		case !strings.Contains(arg, "="):
			return arg
		}
	}
	return ""
}
