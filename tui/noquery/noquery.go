// Package noquery stops lipgloss from querying the terminal's background colour.
// Any program that links bubbletea sends that query at start-up, even if it shows no
// TUI. A late reply is read as key presses or appears in the operator's shell.
//
// This package must be initialised before bubbletea. Go initialises independent
// packages in import path order, so its path must sort before
// github.com/charmbracelet. The end-to-end tests check that no query is sent.
package noquery

import "github.com/charmbracelet/lipgloss"

func init() { lipgloss.SetHasDarkBackground(true) }
