"""What programs call: to define tasks, to enqueue jobs, to wait for them and to manage them."""
