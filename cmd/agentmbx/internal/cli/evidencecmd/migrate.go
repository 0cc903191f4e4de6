package evidencecmd

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/cmdutil"
	"github.com/agentmbx/agentmbx/cmd/agentmbx/internal/config"
	"github.com/agentmbx/agentmbx/relay/evidence/postgres"
	"github.com/agentmbx/agentmbx/relay/util/errkind"
)

func newEvidenceMigrate(e cmdutil.Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "migrate",
		Short: "Create or upgrade the outbox in PostgreSQL",
		Long: `Create or upgrade the outbox and its roles in the database that IBEX_ADMIN_POSTGRES_DSN
names. Connect as a superuser, or as a role with CREATEROLE and CREATE on the database.
If a privilege is missing, the error lists the statements that grant it.

Afterwards, grant ibex_evidence_relay to the relay's login role and ibex_app to your
application's. See docs/integrations/evidence-postgres.md.`,
		Example: `  IBEX_ADMIN_POSTGRES_DSN="$(cat admin.dsn)" agentmbx evidence migrate`,
	}
	asJSON := cmdutil.JSONFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		s, err := config.ReadEvidence()
		if err != nil {
			return err
		}
		if s.AdminDSN == "" {
			return errkind.Usage(errors.New("IBEX_ADMIN_POSTGRES_DSN is missing: set it to postgres://USER:PASSWORD@HOST:5432/DATABASE, for a superuser or a role with CREATEROLE"))
		}
		version, err := postgres.Migrate(cmd.Context(), s.AdminDSN)
		if err != nil {
			return err
		}
		return cmdutil.Textf(map[string]int{"schema": version}, "the outbox has schema %d\n", version).Write(e, *asJSON)
	}
	return cmd
}
