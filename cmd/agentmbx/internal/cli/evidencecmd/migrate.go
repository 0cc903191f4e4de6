package evidencecmd

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres"
)

func newEvidenceMigrate(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "migrate",
		Short: "Make the outbox in PostgreSQL, or bring it to this version",
		Long: `Make the outbox in the PostgreSQL database of IBEX_ADMIN_POSTGRES_DSN, with its roles,
or bring it to this version. That login role may create roles and schemas. Who may act as
ibex_evidence_relay and ibex_app is then yours to say, with GRANT.`,
		Example: `  IBEX_ADMIN_POSTGRES_DSN="$(cat admin.dsn)" agentmbx evidence migrate`,
	}
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		s, err := config.ReadEvidence()
		if err != nil {
			return err
		}
		if s.AdminDSN == "" {
			return cmdutil.Usage(errors.New("IBEX_ADMIN_POSTGRES_DSN is missing: set it to the database and a role that may create roles"))
		}
		version, err := postgres.Migrate(cmd.Context(), s.AdminDSN)
		if err != nil {
			return err
		}
		if *asJSON {
			return cmdutil.PrintJSON(e.Out, map[string]int{"schema": version})
		}
		_, err = fmt.Fprintf(e.Out, "the outbox has schema %d\n", version)
		return err
	}
	return cmd
}
