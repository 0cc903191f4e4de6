package backup

// ConfigFile is the name of the configuration file in a store's folder.
const ConfigFile = "agentmbx.yaml"

// configToInclude returns the configuration file for a backup. It may contain secrets, so it is
// left out of one that is unencrypted or meant to be shared.
func (f *Folder) configToInclude() []byte {
	if len(f.Recipients) == 0 || f.Redact {
		return nil
	}
	return f.Config
}
