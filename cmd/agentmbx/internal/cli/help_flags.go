package cli

import (
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// plainValue hides a value's IsBoolFlag method.
type plainValue struct{ pflag.Value }

// shortenBooleanFlags makes the help of root and its descendants list a boolean flag by its name
// alone. pflag would add "[=true|false]" to each, which pushes every description to the right.
func shortenBooleanFlags(root *cobra.Command) {
	printHelp := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		hide := func(f *pflag.Flag) {
			if f.Value.Type() == "bool" {
				f.Value = plainValue{f.Value}
			}
		}
		cmd.LocalFlags().VisitAll(hide)
		cmd.InheritedFlags().VisitAll(hide)
		printHelp(cmd, args)
	})
}
