"""What is stored of tasks, and each transaction that changes it. Any process runs this code."""
