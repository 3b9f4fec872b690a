"""What the other rooms share: readers of settings, the names of keys, and the store's free space."""
