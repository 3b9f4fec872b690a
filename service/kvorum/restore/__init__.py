"""Makes stores from backups and their archive: for a new cluster, a proof, an export or the history of keys."""
