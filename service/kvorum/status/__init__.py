"""
What a node says of itself (`page`), and what is wrong with a cluster (`problems.diagnose`). Pure.

``kvorum status``, the console and the Kubernetes Events only show that list. A new problem is a rule in the module of
its subject. A rule reads a `survey` of the pages, and has `advice` word the commands of its way out.
"""
