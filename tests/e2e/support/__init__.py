"""What several files of checks share. No module of this package registers a check."""
